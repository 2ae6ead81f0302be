"""The law of secrets: with one planted in every input of a run, no output that is meant to be shared has any."""

import base64
import json
import os
import re
import shutil
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

import msgspec
import pytest

from splitbrain.harness.run.secrets import RunSecrets
from splitbrain.harness.safety.hiding import list_strings
from splitbrain.harness.stored_runs.run import SavedResults, load_results
from splitbrain.harness.testing.run import simulate
from support.processes.local_commands import run_command
from support.samples.made_up_secrets import MARK
from support.toys import talkative_store

WORDS = "zqseven horse"
"""A password that a signature would keep, since it has no digit."""
SHELL = {
    "DB_PASSWORD": WORDS,
    "SPLITBRAIN_PASS_ENV": "BACKUP_URL DB_PASSWORD LICENCE",
    "BACKUP_URL": f"https://app:{MARK}-url-7391@backup.invalid/kv",
    "LICENCE": f"{MARK}unnamed7391",
    "SETTING": f"{MARK}-setting-7391",
}
TRACES = (MARK.lower(), "zqseven", base64.b64encode(MARK.encode()).decode().lower())
RAW_FILES = r"/n1/|/(history\.jsonl|artefact\.json)$"
PLAN = """
time_limit_s = 2
[axes]
system = "talkative_store.py"
env = "{environment}"
tuning = ["bug=crash,token={token}", "bug=answer", "bug=adapter"]
nodes = 1
nemesis = "kill"
interval = 0.5
rate = 30
[seeds]
count = 1
"""
SYSTEM = ("--system", "talkative_store.py")


def find_secrets(text):
    return [text[max(0, start - 80) : start + 40] for trace in TRACES if (start := text.lower().find(trace)) >= 0]


def search(directory):
    """Return the secrets in each file that is not raw."""
    paths = [path for path in directory.rglob("*") if path.is_file() and not re.search(RAW_FILES, str(path))]
    assert paths
    texts = {path: path.read_text("latin-1") for path in paths if path.suffix != ".png"}
    return {path: found for path, text in texts.items() if (found := find_secrets(text))}


def run(directory, *arguments, expected=(0,)):
    done = run_command(directory, *arguments)
    assert done.returncode in expected, done.stdout + done.stderr
    assert find_secrets(done.stdout + done.stderr) == [], arguments
    return done.stdout


def copy_adapter(directory):
    for name in ("talkative_store.py", "talkative_server.py"):
        shutil.copy(Path(talkative_store.__file__).with_name(name), directory)
    (directory / "kv.conf").write_text(f"users = {{user: app, password: {MARK}-file-7391}}\n")


@contextmanager
def with_secrets(**more):
    with mock.patch.dict(os.environ, SHELL | more):
        yield


@pytest.fixture(scope="module", params=["local", "sim"])
def night(request, tmp_path_factory):
    """A directory in which a campaign has failed in three ways."""
    directory = tmp_path_factory.mktemp("night")
    copy_adapter(directory)
    (directory / "plan.toml").write_text(PLAN.format(environment=request.param, token=SHELL["SETTING"]))
    (directory / "shared").mkdir()
    reports = ("--gate", "--report", "junit,json,markdown,images,html", "--to", "shared")
    hook = ("--on-failure", "env | grep ^SPLITBRAIN_ | tee -a shared/hook.txt; echo $DB_PASSWORD")
    with with_secrets(GITHUB_ACTIONS="true", GITHUB_STEP_SUMMARY=str(directory / "shared" / "summary.md")):
        run(directory, "campaign", "plan.toml", "--dry-run", "--json")
        run(directory, "campaign", "plan.toml", *reports, *hook, expected=[1])
    return directory


def list_runs(night):
    return sorted(path.parent for path in night.glob("store/plan-*/[0-9]*/job.json"))


@pytest.mark.integration
def test_the_reports_of_a_campaign_have_no_secret_though_its_raw_files_do(night):
    assert search(night / "shared") | search(night / "store") == {}
    assert "$API_KEY" in (night / "shared" / "junit.xml").read_text()
    assert "SPLITBRAIN_REASON" in (night / "shared" / "hook.txt").read_text()
    crashed, answered, *_ = list_runs(night)
    assert find_secrets((crashed / "n1" / "node.log").read_text())
    assert find_secrets((answered / "history.jsonl").read_text())


@pytest.mark.integration
def test_a_later_command_in_another_shell_shows_no_secret(night, tmp_path):
    campaign = list_runs(night)[0].parent
    for as_json in ((), ("--json",)):
        run(night, "gate", campaign, *as_json, "--write-baseline", tmp_path / "baseline.json", expected=[0, 1, 2])
        for arguments in (("runs",), ("show", campaign), ("compare", campaign, campaign)):
            run(night, *arguments, *as_json)
    for path in list_runs(night):
        run(night, "show", path)
        run(night, "show", path, "--json")
        assert "ERROR started with" in run(night, "show", path, "--timeline")
        run(night, "report", path, "--output", tmp_path / f"{path.name}.html")
    answered = list_runs(night)[1]
    for number, source in enumerate((answered, answered / "history.jsonl")):
        run(night, "check", source, "--graph", tmp_path / f"graph-{number}.svg", expected=[1])
    run(night, "report", answered / "history.jsonl", "--all", "--json", "--output", tmp_path / "history.html")
    with with_secrets():
        run(night, "export", answered, *SYSTEM, "--pytest", tmp_path / "test_answer.py")
    assert search(tmp_path) == {}


@pytest.mark.slow
def test_replays_and_shrunk_runs_have_no_secret(night, tmp_path):
    with with_secrets():
        for path in list_runs(night)[:2]:
            run(night, "replay", path, *SYSTEM, "--store", tmp_path, expected=[1])
        run(night, "shrink", list_runs(night)[1], *SYSTEM, "--store", tmp_path, "--wall", 20, expected=[0, 1])
    assert search(tmp_path) == {}


@pytest.mark.integration
@pytest.mark.parametrize("night", ["local"], indirect=True)
def test_a_bug_report_has_no_secret_names_the_files_to_check_and_reproduces(night, tmp_path):
    with with_secrets():
        printed = run(night, "export", list_runs(night)[0], *SYSTEM, "--bug-report", tmp_path, "--verify", "--json")
    summary = json.loads(printed)
    assert (summary["outcome"], summary["leaks"]) == ("reproduced", {})
    texts = {path: path.read_text() for path in tmp_path.rglob("*") if path.is_file() and path.suffix != ".gz"}
    assert [path for path, text in texts.items() if find_secrets(text)] == []
    assert {"n1/server.py", "n1/crash-1.tar.gz", "templates/n1/kv.conf.sh"} <= {*summary["to_check"]}
    assert all(name in texts[tmp_path / "README.md"] for name in summary["to_check"])


@pytest.mark.integration
@pytest.mark.parametrize("bug", ["crash", "adapter"])
def test_a_smoke_test_shows_no_secret(tmp_path, bug):
    copy_adapter(tmp_path)
    with with_secrets(TMPDIR=str(tmp_path)):
        printed = run(tmp_path, "try", "talkative_store.py", "--nodes", 1, "--tuning", f"bug={bug}", expected=[1])
    assert "$PASSWORD" in printed


@pytest.mark.integration
def test_the_command_of_a_client_is_shown_without_its_password(tmp_path):
    copy_adapter(tmp_path)
    client = f"sh -c 'echo $0 $1 >&2' --password '{MARK} of the client'"
    with with_secrets():
        run(tmp_path, "run", *SYSTEM, "--env", "local", "--nodes", 1, "--client", client, expected=[2, 254])


@pytest.mark.integration
def test_an_error_before_the_run_shows_no_secret(tmp_path):
    (tmp_path / "kv.py").write_text("import os\nraise ValueError(os.environ['DB_PASSWORD'])")
    with with_secrets():
        run(tmp_path, "run", "--system", "kv.py", expected=[254])


def test_a_password_that_is_a_word_of_the_results_changes_nothing_that_code_reads(tmp_path):
    def summarize(results):
        saved = msgspec.json.decode(msgspec.json.encode(results), type=SavedResults)
        requests = [(request.kind, request.name, request.count) for request in saved.requests]
        return (
            saved.outcome,
            saved.find_deciding_failure(),
            saved.proven_faults(),
            saved.operations,
            requests,
            saved.command,
        )

    failed = simulate(seed=1, mutant="Q1", nodes=3, nemesis="partition,kill", interval=1, time_limit=8)
    words = {text for text in list_strings(msgspec.to_builtins(failed.results)) if re.fullmatch("[a-z-]{4,}", text)}
    assert {"kill", "invalid", "linearizable"} <= words
    words |= {"nodes", "mutant"}
    with mock.patch.dict(os.environ, {f"PASSWORD_{number}": word for number, word in enumerate(words)}):
        hidden = RunSecrets(failed.test, failed.test.new_system(), tmp_path).hide_in_results(failed.results)
    assert summarize(hidden) == summarize(failed.results)


@pytest.mark.integration
@pytest.mark.parametrize("night", ["local"], indirect=True)
def test_a_signature_has_a_name_for_each_word_of_a_secret(night):
    signatures = load_results(list_runs(night)[1]).signatures
    assert "cannot log in with $DB_PASSWORD $DB_PASSWORD" in [signature.rule for signature in signatures]
