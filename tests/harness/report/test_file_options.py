"""`splitbrain report FILE` can be told what `splitbrain check` can about a file."""

import pytest

from splitbrain.harness.cli import call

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
