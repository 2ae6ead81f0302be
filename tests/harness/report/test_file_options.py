"""`splitbrain report FILE` can be told what `splitbrain check` can about a file."""

import json

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.commands.check.command import check_command
from splitbrain.harness.commands.console.parameters import build_command
from splitbrain.harness.commands.report import report_command
from support.samples.tables import table

READ = '{"type":"invoke","who":0,"f":"read"}\n{"type":"ok","who":0,"f":"read","value":5}\n'


@pytest.fixture(autouse=True)
def history(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "h.jsonl").write_text(READ)


@pytest.mark.parametrize(("init", "verdict"), [(5, "valid"), (6, "invalid")])
def test_the_page_is_judged_by_the_options_and_repeats_them(tmp_path, init, verdict):
    options = f"--model counter --init {init} --order file --field process=who"
    assert call(["report", "h.jsonl", *options.split()]) == 0
    page = (tmp_path / "h.html").read_text()
    assert f"h.jsonl: {verdict}" in page
    assert f"splitbrain check h.jsonl {options}" in page


@pytest.mark.parametrize(
    "wrong",
    ["h.jsonl --model magic", "h.jsonl --model queue", "h.jsonl --isolation magic", "h.jsonl --init {", ". --init 1"],
)
def test_a_wrong_option_is_refused(wrong, capsys):
    assert call(["report", *wrong.split(), "--field", "process=who"]) == 254
    assert wrong.split()[-1] in capsys.readouterr().err


def test_a_level_is_refused_without_transactions(tmp_path, capsys):
    (tmp_path / "h.jsonl").write_text(READ.replace("read", "write"))
    assert call(["report", "h.jsonl", "--field", "process=who", "--isolation", "serializable"]) == 254
    assert "isolation" in capsys.readouterr().err


def test_a_missing_file_is_named_before_its_options(capsys):
    assert call(["report", "gone.csv", "--model", "register"]) == 254
    assert "gone.csv: no such file" in capsys.readouterr().err


@pytest.mark.parametrize("words", ["h.html", "h.html --output ./h.html"])
def test_a_page_never_replaces_its_history(words, tmp_path):
    history = (tmp_path / "h.jsonl").rename("h.html")
    assert call(["report", *words.split(), "--field", "process=who"]) == 254
    assert history.read_text() == READ


@pytest.mark.parametrize(("options", "verdict"), [([], "unknown"), (["--model", "register"], "invalid")])
def test_a_directory_of_jepsen_stands_for_its_history(options, verdict, tmp_path):
    (tmp_path / "test").mkdir()
    edn = "{:type :invoke :process 0 :f :read :value nil}\n{:type :ok :process 0 :f :read :value 5}\n"
    (tmp_path / "test" / "history.edn").write_text(edn)
    assert call(["report", "test", *options]) == 0
    assert f"history.edn: {verdict}" in (tmp_path / "test" / "report.html").read_text()


def test_report_takes_every_option_of_check():
    check, report = (build_command(function, "", "") for function in (check_command, report_command))
    names = [{name for one in command.params for name in one.opts if name[0] == "-"} for command in (check, report)]
    assert "--time-limit" in names[0] <= names[1]


def test_the_page_shows_what_the_options_ask_for(tmp_path, capsys):
    (tmp_path / "h.csv").write_text(table("f,value,status,node", "write,1,info,n1", "read,1,ok,n2"))
    assert call(["report", "h.csv", "--explain", "--linearization", "--time-limit", "5", "--json"]) == 0
    printed = json.loads(capsys.readouterr().out)
    assert (printed["report"], printed["verdict"], len(printed["linearization"])) == ("h.html", "valid", 2)
    page = (tmp_path / "h.html").read_text()
    assert all(text in page for text in ("Unfinished operations", "Linearization", "ignored", "--time-limit 5"))
    (tmp_path / "h.csv").write_text(table("f,key,value", "read,a,1", "write,a,1", "read,b,2", "write,b,2"))
    assert call(["report", "h.csv", "--all", "--graph", "why.svg"]) == 0
    assert all(f"Key {key}:" in (tmp_path / "h.html").read_text() for key in "ab")
    assert "<svg" in (tmp_path / "why.svg").read_text()


def test_limits_apply_to_the_reading_of_a_report(capsys):
    assert call(["report", "h.jsonl", "--max-line", "5"]) == 254
    assert "--max-line" in capsys.readouterr().err


def test_a_workload_checks_the_file(tmp_path):
    (tmp_path / "own.py").write_text("""
from splitbrain import Failure, Result, Workload

class Own(Workload):
    def generator(self, pace): ...
    def check(self, history, budget):
        return Result(verdict="invalid", reason="", engine="", operations=1, failures=[Failure("a"), Failure("b<")])
""")
    (tmp_path / "h.edn").write_text("{:type :invoke :process 0 :f :read}\n{:type :ok :process 0 :f :read :value 5}\n")
    assert call(["report", "h.edn", "--workload", "own.py"]) == 0
    assert "b&lt;" in (tmp_path / "h.html").read_text()
    assert call(["run", "--env", "sim", "--workload", "own.py"]) == 254  # it has no `calls`
