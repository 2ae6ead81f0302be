"""Systems and workloads that are not part of splitbrain: how they are found, and what their clients' answers mean."""

from __future__ import annotations

import html
import json
import re
import shlex
import sys
from importlib.metadata import EntryPoint
from pathlib import Path

import pytest

from splitbrain.harness.campaign.find import list_campaigns
from splitbrain.harness.cli import call
from splitbrain.harness.definition.builder import define, format_command, with_schedule
from splitbrain.harness.definition.options import Options
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.errors import UsageError
from splitbrain.harness.systems import SYSTEMS
from support import ROOT
from support.processes.preloaded import run_forked

EXAMPLE = ROOT / "examples" / "http_register" / "http_register.py"

KV = """
from splitbrain import System

class Kv(System):
    settings = {"sync": ["yes", "no"]}
"""


@pytest.fixture
def kv(tmp_path, monkeypatch):
    """A file with one system, in the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", list(sys.path))
    (tmp_path / "kv.py").write_text(KV)
    yield tmp_path / "kv.py"
    for name in [name for name in sys.modules if re.match(r"(kv|two|broken|empty)(_|$)", name)]:
        del sys.modules[name]


# -- names -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["kv.py", "./kv.py", "kv.py:Kv", "kv:Kv"])
def test_a_class_is_found_in_a_file_or_a_module(kv, name):
    found = SYSTEMS.find(name)
    assert (found.__name__, found.name, SYSTEMS.find(name)) == ("Kv", "kv", found)


@pytest.mark.integration
def test_an_installed_package_may_offer_a_class(kv, monkeypatch):
    point = EntryPoint("kv", "kv:Kv", "splitbrain.systems")
    monkeypatch.setattr("importlib.metadata.entry_points", lambda group: [point] if group == point.group else [])
    sys.path.append(str(kv.parent))
    assert SYSTEMS.find("kv").name == "kv"


@pytest.mark.parametrize(
    ("name", "text", "words"),
    [
        ("chess", "", ["must be one of raft", "kv.py"]),
        ("missing.py", "", ["FileNotFoundError", "missing.py"]),
        ("missing.module:Kv", "", ["ModuleNotFoundError", "missing"]),
        ("broken.py", "import sys; sys.exit('no\\nway')", ["SystemExit", "no"]),
        ("empty.py", "x = 1", ["must define one system", "none"]),
        ("two.py", KV + KV.replace("Kv", "Other"), ["Kv, Other", ":Class"]),
        ("kv.py:System.name", "", ["cannot be imported"]),
        ("kv.py:Missing", "", ["AttributeError", "Missing"]),
        ("json:loads", "", ["not a subclass of splitbrain.System"]),
    ],
)
def test_what_is_no_system_is_reported_in_one_line(kv, name, text, words):
    if text:
        (kv.parent / name).write_text(text)
    with pytest.raises(UsageError) as caught:
        SYSTEMS.find(name)
    message = str(caught.value)
    assert message.startswith(f"--system {name}: ")
    assert "\n" not in message
    assert all(word in message for word in words), message


@pytest.mark.parametrize(
    ("name", "wrong"), [("settings['sync']", 'settings = {"sync": "yes"}'), ("logs", 'logs = "yes"')]
)
def test_a_string_where_a_list_belongs_is_refused(kv, name, wrong):
    kv.write_text(f"{KV}    {wrong}\n")
    with pytest.raises(
        UsageError, match=re.escape(f"--system kv: {name} must be a list such as ['yes'], not a string")
    ):
        SYSTEMS.find("kv.py")


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"workload": "cas-register"}, ["--workload cas-register", "kv serves register"]),
        ({"mutant": "Q1"}, ["--mutant Q1", "kv has none"]),
        ({"tuning": "sync=maybe"}, ["--tuning sync=maybe", "sync=yes|no"]),
        ({"tuning": "speed=9"}, ["--tuning speed=9", "sync=yes|no"]),
    ],
)
def test_what_a_system_does_not_have_is_bad_input(kv, options, words):
    with pytest.raises(UsageError) as caught:
        define(Options(env="local", system="kv.py", **options), seed=1)
    assert all(word in str(caught.value) for word in words), caught.value


@pytest.mark.parametrize(("clock", "others"), [("node", []), ("libfaketime", ["clock"])])
def test_the_usual_faults_are_those_that_a_system_can_have(kv, clock, others):
    test = define(Options(env="local", system="kv.py", clock=clock), seed=1)
    assert [spec.name for spec in test.nemesis] == ["partition", *others, "kill", "pause"]


def test_a_built_in_system_in_another_language_is_not_simulated(kv, capsys):
    assert call(["run", "--env", "sim", "--system", "etcd", "--time-limit", "1", "--nemesis", "none"]) == 254
    assert "etcd is not written in Python" in capsys.readouterr().err


# -- whole runs --------------------------------------------------------------------------------------------------------


def test_the_guide_shows_the_example():
    program = re.search(r"```python\n(.*?)```", (ROOT / "docs" / "systems.md").read_text(), re.DOTALL)[1]
    assert EXAMPLE.read_text().endswith(program)
    assert len([line for line in program.splitlines() if line.strip()]) <= 60


@pytest.fixture(scope="module")
def stale_run(tmp_path_factory):
    """A run of the example whose clients read from replicas."""
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    directory = tmp_path_factory.mktemp("stale") / "run"
    options = ["--nodes", "3", "--nemesis", "partition", "--interval", "1", "--time-limit", "4", "--seed", "3"]
    command = ["run", "--env", "local", "--system", str(EXAMPLE), *options, "--directory", str(directory)]
    done = run_forked(*command, timeout=200)
    assert done.returncode == 1, done.stdout + done.stderr
    return directory


@pytest.mark.slow
def test_stale_reads_of_the_example_are_found(stale_run):
    results = json.loads((stale_run / "results.json").read_text())
    assert results["checks"]["linearizable"]["verdict"] == "invalid"
    assert str(EXAMPLE) in results["command"]


@pytest.mark.slow
@pytest.mark.parametrize(("log", "verdict"), [("everything", "valid"), ("jobs", "invalid")])
def test_jobs_of_the_example_are_delivered_again_if_deliveries_are_not_logged(tmp_path, log, verdict):
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    options = ["--nodes", "1", "--nemesis", "kill", "--interval", "1", "--time-limit", "5", "--tuning", f"log={log}"]
    example = ROOT / "examples" / "job_queue" / "job_queue.py"
    command = ["run", "--env", "local", "--system", str(example), *options, "--directory", str(tmp_path / "run")]
    run_forked(*command, timeout=200)
    results = json.loads((tmp_path / "run" / "results.json").read_text())
    assert results["verdict"] == verdict, results["reason"]


WORKLOAD = """
from splitbrain.harness.workloads.register import CasRegister

class Mine(CasRegister):
    pass
"""


@pytest.fixture
def own_workload(kv):
    """The name of a file with a workload, which a shell takes as one word only if it is quoted."""
    (kv.parent / "my work.py").write_text(WORKLOAD)
    return "my work.py"


@pytest.mark.slow
def test_the_commands_that_a_run_names_can_be_pasted(own_workload, capfd):
    options = ["--nodes", "3", "--time-limit", "6", "--interval", "2", "--nemesis", "partition:leader", "--seed", "3"]
    assert call(["run", "--env", "sim", "--workload", own_workload, "--mutant", "Q1", *options]) == 1
    shown = capfd.readouterr().out
    page = html.unescape(Path("store/latest/report.html").read_text())
    for purpose in ("to replay", "to run again"):
        (command,) = re.findall(rf"^{purpose} +splitbrain (.+)$", shown, re.MULTILINE)
        assert command in page
        assert call(shlex.split(command)) == 1
        assert "\n  > " in capfd.readouterr().out


def test_a_run_with_a_schedule_names_its_own_code_to_be_run_again(kv):
    test = with_schedule(define(Options(env="local", system="kv.py", nemesis="none"), seed=1), ())
    assert format_command(test, "my run") == "splitbrain replay 'my run' --system kv.py"


@pytest.mark.slow
def test_a_campaign_with_own_code_is_continued_with_the_command_that_it_names(own_workload, capfd):
    words = ["--env", "sim", "--nodes", "3", "--nemesis", "none", "--time-limit", "1", "--seeds", "1"]
    call(["campaign", *words, "--workload", f"register,{own_workload}", "--runs", "1"])
    (campaign,) = list_campaigns(Path("store"))
    command = campaign.definition().resume_command(campaign.path)
    assert call(["campaign", str(campaign.path), "--resume"]) == 254
    assert f"if you trust it, add {command.partition('--resume ')[2]}\n" in capfd.readouterr().err
    assert call(shlex.split(command)[1:]) == 0


@pytest.mark.slow
def test_a_record_does_not_run_code_by_itself(stale_run, tmp_path, capsys):
    assert call(["replay", str(stale_run), "--store", str(tmp_path)]) == 254
    assert f"if you trust that, add --system {EXAMPLE}" in capsys.readouterr().err


@pytest.mark.integration
def test_a_record_does_not_break_machines_by_itself(stale_run, tmp_path, capsys):
    artefact = json.loads((stale_run / "artefact.json").read_text())
    artefact["definition"] |= {"environment": "attach", "hosts": "n1=container:db", "system": "redis"}
    path = tmp_path / "artefact.json"
    path.write_text(json.dumps(artefact))
    assert call(["replay", str(path), "--store", str(tmp_path)]) == 254
    assert "if they are yours, add --hosts n1=container:db\n" in capsys.readouterr().err


@pytest.mark.parametrize("code", [0, 1])
def test_code_of_the_users_cannot_end_a_run_with_a_verdict(kv, code, capsys):
    kv.write_text(f"""
from splitbrain import ObjectWorkload

class Queue(ObjectWorkload):
    calls = ["enqueue"]

    def choose(self, random, worker, number):
        raise SystemExit({code})

    def check(self, history, budget):
        return None
""")
    assert call(["run", "--env", "sim", "--nodes", "3", "--workload", "kv.py", "--nemesis", "none"]) == 255
    assert "crashed" in capsys.readouterr().err


@pytest.mark.integration
def test_a_run_of_the_example_becomes_a_regression_test(stale_run, tmp_path):
    target = tmp_path / "test_stale.py"
    assert call(["export", str(stale_run), "--system", str(EXAMPLE), "--pytest", str(target)]) == 0
    assert 'assert_fixed("linearizable: ' in target.read_text()


@pytest.mark.slow
@pytest.mark.skipif(namespaces.why_unavailable() is not None, reason=str(namespaces.why_unavailable()))
@pytest.mark.parametrize(
    ("command", "code", "words"),
    [
        (["no-such-program"], 254, "splitbrain: --system kv: no-such-program is not installed\n"),
        ("sleep 9", 254, "`command` must return a list such as [\"redis-server\"], not 'sleep 9'\n"),
        (["sleep", 9], 254, "`command` must return strings, so convert 9\n"),
        (None, 254, '`command` must return a list such as ["redis-server"], not None\n'),
        (["sh", "-c", "echo the port is taken; exit 1"], 2, "n1 ended, and last printed: the port is taken\n"),
    ],
)
def test_a_program_that_does_not_run_is_reported_in_the_last_line(kv, command, code, words):
    kv.write_text(f"{KV}\n    def command(self, node, nodes):\n        return {command!r}\n")
    options = ["--env", "local", "--nodes", "1", "--nemesis", "none", "--time-limit", "1"]
    done = run_forked("run", "--system", "kv.py", *options, timeout=200)
    assert done.returncode == code
    assert (done.stdout if code == 2 else done.stderr).endswith(words)
