"""The steps `hook` and `stress` of `splitbrain try`."""

import json
import tempfile

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT
from support.processes.preloaded import run_forked

pytestmark = [pytest.mark.slow, pytest.mark.skipif(bool(support.why_unavailable()), reason="no simulator")]

SEALED = f"{SUPPORT}/toys/sealed_store.py"


@pytest.fixture
def attempt(capsys, tmp_path, monkeypatch):
    """Return a function that tries an adapter, and returns the exit code, the steps by name, and the kept logs."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    def attempt(adapter, *options):
        limits = ["--startup-timeout", "10", "--recovery-timeout", "4"]
        code = call(["try", f"{SEALED}:{adapter}", "--env", "sim", "--nodes", "1", "--json", *limits, *options])
        document = json.loads(capsys.readouterr().out)
        return code, {step["step"]: step for step in document["steps"]}, document["logs"]

    return attempt


def list_failed(steps):
    return [name for name, step in steps.items() if step["outcome"] == "change"]


def test_a_right_hook_passes(attempt):
    code, steps, _ = attempt("Sealed")
    assert (code, steps["hook"]["outcome"], "stress" in steps) == (0, "right", False)


@pytest.mark.parametrize(
    ("mistake", "step", "words"),
    [
        ("typo", "start", "'kye' (sealed_store.py:"),
        ("always", "start", "the token has expired"),
        ("restart", "hook", "the token has expired"),
        ("blocks", "hook", "`after_start`"),
        ("once", "hook", "not sealed"),
    ],
)
def test_a_mistake_in_the_hook_fails_one_step(attempt, mistake, step, words):
    code, steps, _ = attempt("Sealed", "--tuning", f"mistake={mistake}")
    assert (code, list_failed(steps)) == (1, [step])
    assert words in steps[step]["sentence"]


def test_every_stress_value_is_used(attempt):
    code, steps, logs = attempt("Stressed")
    assert (code, logs) == (0, [])
    assert all(setting in steps["stress"]["sentence"] for setting in ("cache=small", "segments=3", "segments=2"))


@pytest.mark.parametrize(
    ("adapter", "culprit"), [("FailsUnderStress", "segments=0"), ("StressedByFault", "segments=1")]
)
def test_the_setting_that_fails_is_named(attempt, adapter, culprit):
    code, steps, logs = attempt(adapter)
    sentence = steps["stress"]["sentence"]
    assert (code, list_failed(steps)) == (1, ["stress"])
    assert (culprit in sentence, "cache=" in sentence, "cannot open the log" in sentence) == (True, False, True)
    assert logs


def test_a_tuning_of_the_user_takes_precedence(attempt):
    code, steps, _ = attempt("FailsUnderStress", "--tuning", "segments=100")
    assert (code, steps["stress"]["outcome"]) == (0, "right")
    assert "stress" not in attempt("FailsUnderStress", "--tuning", "segments=100,cache=large")[1]


def test_no_setting_is_blamed_if_the_cluster_never_starts(attempt):
    assert list_failed(attempt("Stressed", "--tuning", "mistake=typo")[1]) == ["start"]


@pytest.mark.integration
@pytest.mark.skipif(bool(namespaces.why_unavailable()), reason="no namespaces")
def test_both_steps_work_on_real_nodes():
    options = ["--env", "local", "--nodes", "2", "--tuning", "segments=3", "--json"]
    done = run_forked("try", f"{SEALED}:Stressed", *options, timeout=200)
    outcomes = {step["step"]: step["outcome"] for step in json.loads(done.stdout)["steps"]}
    assert (outcomes["hook"], outcomes["stress"]) == ("right", "right"), done.stdout
