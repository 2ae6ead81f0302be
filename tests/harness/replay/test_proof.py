"""From a night that finds a crash to the proof that it is fixed, with a program in the simulator or on a real node."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec import json as encoding

from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.replay.proof import MeasuredRate, read_rate, save_rate
from splitbrain.harness.replay.recorded import update_signature
from splitbrain.harness.replay.recurrence import Tally
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.stored_runs.run import load_results
from support.toys.panicking_system import CHECKSUM, METRICS, OPTIONS, STUCK, build

LOST = Signature("linearizable", "lost write")


def measured(failed, conclusive, failure=LOST):
    return MeasuredRate(tally=Tally(failure, failed, 0, conclusive, 0, 0, 1, []), seconds=1, environment="sim")


@pytest.mark.parametrize(("replays", "required"), [(3, 10), (9, 30), (30, 107)])
def test_a_rarer_failure_needs_more_valid_replays(replays, required):
    assert measured(3, replays).required == required


@pytest.mark.parametrize("rate", [measured(2, 9), measured(5, 4), measured(3, 10**9), "damaged"])
def test_a_rate_that_cannot_have_been_measured_is_refused(tmp_path, rate):
    (tmp_path / "recurrence.json").write_bytes(encoding.encode({"rates": [rate]}))
    with pytest.raises(UsageError, match=r"recurrence\.json"):
        read_rate(tmp_path, LOST)


def test_each_failure_of_a_run_has_a_rate_of_its_own(tmp_path):
    stale = Signature("linearizable", "stale read")
    save_rate(tmp_path, measured(3, 9))
    assert read_rate(tmp_path, stale) is None
    save_rate(tmp_path, measured(3, 4, stale))
    save_rate(tmp_path, measured(3, 7))
    assert (read_rate(tmp_path, LOST), read_rate(tmp_path, stale)) == (measured(3, 7), measured(3, 4, stale))


@pytest.fixture
def cli(tmp_path, monkeypatch):
    """A function: run a command in a new directory. It returns the exit code and all output."""
    if reason := support.why_unavailable() or namespaces.why_unavailable():
        pytest.skip(reason)
    monkeypatch.chdir(tmp_path)

    def run(*words, program="splitbrain"):
        command = [sys.executable, "-B", "-m", program, *map(str, words)]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=300)
        return done.returncode, done.stdout

    return run


def find_failure(cli, **bugs):
    """Build these bugs, and leave a simulated run with one of them in the directory `run`."""
    build(**bugs)
    for seed in range(1, 30):
        shutil.rmtree("run", ignore_errors=True)
        if cli("run", *OPTIONS, "--env", "sim", "--seed", seed, "--directory", "run")[0] == 1:
            return
    raise AssertionError("no seed has the bug")


def night(cli, name, *options):
    return cli(
        "campaign",
        *OPTIONS,
        "--env",
        "sim",
        "--name",
        name,
        "--seeds",
        "1..4",
        "--shrink-budget",
        0,
        "--gate",
        *options,
    )


@pytest.mark.slow
def test_a_proof_tells_a_fix_from_no_fix_and_from_another_bug(cli):
    prove = ("replay", "run", "--system", "kv.py", "--prove-fix")
    find_failure(cli, metrics=1 / 3)
    build()
    assert cli(*prove)[0] == 2, "without a rate, a new build proves nothing"
    assert not Path("run/recurrence.json").exists()

    build(metrics=1 / 3)
    assert cli(*prove)[0] == 2
    rate = read_rate(Path("run"), read_artefact(Path("run")).failure)
    assert rate.tally.failed == 3

    build()
    code, output = cli(*prove)
    assert code == 0
    assert f"{rate.required} valid replays" in output.splitlines()[0], "the effort comes first"
    assert output.count(": valid: ") == rate.required
    assert cli(*prove, "--times", 3)[0] == 2

    build(metrics=0.34)
    assert cli(*prove)[0] == 1

    build(checksum=1 / 4)
    code, output = cli(*prove)
    assert code == 2
    assert CHECKSUM in output.splitlines()[-1]
    assert cli("replay", "run", "--system", "kv.py", "--bisect")[0] == 125
    assert night(cli, "other", "--seeds", "1..12", "--write-baseline", "known.json")[0] == 1
    assert cli(*prove, "--baseline", "known.json")[0] == 0

    build(checksum=1)
    code, output = cli(*prove, "--baseline", "known.json", "--json")
    assert (code, len(json.loads(output[output.index("{") :])["runs"])) == (2, 2 * rate.required)


@pytest.mark.slow
def test_an_exported_test_repeats_as_the_rate_requires_and_looks_for_its_own_failure(cli):
    find_failure(cli, metrics=1 / 2)
    cli("replay", "run", "--system", "kv.py", "--prove-fix")
    cli("export", "run", "--system", "kv.py", "--pytest", "test_bug.py")
    required = read_rate(Path("run"), read_artefact(Path("run")).failure).required

    def run_test(**bugs):
        build(**bugs)
        shutil.rmtree("tested", ignore_errors=True)
        code, output = cli("test_bug.py", "-p", "no:cacheprovider", "--splitbrain-store", "tested", program="pytest")
        return code, output, len([*Path("tested").glob("*/2*/results.json")])

    code, output, _ = run_test(metrics=1 / 2)
    assert (code, f"recurred in replay 1: {METRICS}" in output) == (1, True)
    assert run_test()[::2] == (0, required)
    code, output, _ = run_test(checksum=1 / 4)
    assert (code, "recurred in replay" in output, CHECKSUM in output) == (1, False, True)


@pytest.mark.slow
def test_a_proof_and_an_exported_test_follow_the_failure_that_the_user_chooses(cli):
    find_failure(cli, caught=1, metrics=1)
    first, second = map(str, load_results(Path("run")).signatures[:2])
    prove = ("replay", "run", "--system", "kv.py", "--prove-fix")
    assert cli(*prove, "--signature", "no such words")[0] == 254
    assert (cli(*prove)[0], cli(*prove, "--signature", second)[0]) == (2, 2)
    cli("export", "run", "--system", "kv.py", "--signature", second, "--pytest", "test_bug.py")

    build(**{"metrics" if second == METRICS else "caught": 1})
    code, output = cli(*prove, "--signature", second)
    assert (code, second in output.splitlines()[-1]) == (1, True)
    assert cli(*prove, "--signature", first, "--times", 2)[0] == 2
    code, output = cli("test_bug.py", "-p", "no:cacheprovider", program="pytest")
    assert (code, f"recurred in replay 1: {second}" in output) == (1, True)


@pytest.mark.slow
def test_a_dead_thread_on_a_real_node_names_the_failure_and_its_exported_test_fails_until_the_fix(cli):
    build(stuck=1)
    code, output = cli("run", *OPTIONS, "--env", "local", "--directory", "run")
    assert code == 1
    assert output.splitlines()[-1].startswith(f"invalid: {STUCK.removeprefix('exits: ')}")
    assert "--recovery-timeout" not in output
    assert [*map(str, load_results(Path("run")).signatures)] == [STUCK, STUCK.replace("exits", "recovery")]

    assert "proves nothing" in cli("export", "run", "--system", "kv.py", "--pytest", "test_bug.py")[1]
    assert cli("test_bug.py", "-p", "no:cacheprovider", program="pytest")[0] == 1
    build()
    code, output = cli("test_bug.py", "-p", "no:cacheprovider", program="pytest")
    assert (code, "proves nothing" in output) == (0, True)


@pytest.mark.slow
@pytest.mark.parametrize(("accepted", "later"), [("metrics", "checksum"), ("caught", "stuck")])
def test_a_baseline_that_accepts_one_crash_does_not_accept_another(cli, accepted, later):
    build(**{accepted: 1 / 2})
    assert night(cli, "first", "--write-baseline", "known.json")[0] == 1
    assert cli("gate", "first", "--baseline", "known.json")[0] == 0
    build(**{later: 1 / 2})
    code, output = night(cli, "second", "--baseline", "known.json")
    assert (code, "resembles" in output) == (1, True)


@pytest.mark.slow
@pytest.mark.parametrize("env", ["sim", "local"])
def test_no_part_of_a_secret_is_in_a_title(cli, env):
    build(caught=1)
    _, output = cli("run", *OPTIONS, "--env", env, "--directory", "run")
    assert [*map(str, load_results(Path("run")).signatures)] == ["exits: panic in status.rs: login as _ failed"]
    assert "sesame" not in output + Path("run/results.json").read_text()


@pytest.mark.slow
def test_several_replays_are_about_the_recorded_failure(cli):
    build(metrics=1)
    cli("run", *OPTIONS, "--env", "local", "--directory", "run")
    replay = ("replay", "run", "--system", "kv.py", "--times", 2)
    assert cli(*replay)[0] == 1
    build(checksum=1)
    code, output = cli(*replay)
    assert (code, CHECKSUM in output.splitlines()[-1]) == (2, True)
    assert (cli(*replay[:-1], 1)[0], cli(*replay[:-2])[0]) == (2, 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "check", "rule", "today"),
    [
        ("metrics", "exits", "a node exited with code 1 after an uncaught Python exception AssertionError", METRICS),
        ("metrics", "recovery", "a node exited with code 1 AssertionError", METRICS.replace("exits", "recovery")),
        (
            "stuck",
            "recovery",
            "liveness keys were not served s after the last operation",
            STUCK.replace("exits", "recovery"),
        ),
    ],
)
def test_a_run_without_titles_is_compared_by_the_title_in_its_log(cli, bug, check, rule, today):
    build(**{bug: 1})
    cli("run", *OPTIONS, "--env", "local", "--directory", "run")
    results, artefact = (json.loads(Path("run", name).read_text()) for name in ("results.json", "artefact.json"))
    # This leaves what a release without titles has stored.
    del results["preceding_faults"], artefact["has_titles"]
    results["checks"] = {check: results["checks"][check]}
    results["checks"][check]["violation"]["rule"] = rule
    results["exits"] = [{name: value for name, value in row.items() if name != "rule"} for row in results["exits"]]
    artefact["failure"] = {"checker": check, "rule": rule}
    Path("run/results.json").write_text(json.dumps(results))
    Path("run/artefact.json").write_text(json.dumps(artefact))

    stored = read_artefact(Path("run"))
    assert str(update_signature(stored.failure, stored, Path("run"))) == today
    assert cli("replay", "run", "--system", "kv.py", "--bisect")[0] == 1
    build(checksum=1)
    assert cli("replay", "run", "--system", "kv.py", "--bisect")[0] == 125


@pytest.mark.slow
def test_a_baseline_records_only_the_faults_that_remain_after_shrinking(cli, monkeypatch):
    monkeypatch.delenv("SPLITBRAIN_NO_SHRINK")
    words = ("--env", "sim", "--mutant", "R3", "--nodes", 3, "--nemesis", "partition:leader,slow", "--interval", 1)
    words += ("--rate", 100, "--time-limit", 4, "--seeds", "1..1", "--shrink-budget", 10)
    cli("campaign", *words, "--name", "bug", "--gate", "--write-baseline", "known.json")
    [shrunk] = Path("store").glob("bug-*/000-1/shrunk")
    signature = json.loads((shrunk / "shrink.json").read_text())["recorded_signature"]
    [original] = [
        each.kinds for each in load_results(shrunk.parent).preceding_faults if each.signature == Signature(**signature)
    ]
    [entry] = [
        each for each in json.loads(Path("known.json").read_text())["failures"] if each["signature"] == signature
    ]
    assert len(original) > 1
    assert entry["faults"] == [["partition"]]
