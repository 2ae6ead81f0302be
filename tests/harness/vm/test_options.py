"""How `replay` carries a test into the virtual machine, and which options it refuses."""

import json

import pytest

from splitbrain.harness import cli
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import build_artefact
from splitbrain.harness.stored_runs.run import read_results


def test_only_the_seed_varies_between_attempts():
    test = define(Options(env="docker", tuning="random", clock="monotonic", subnet="10.213.7.0/24"), 7)
    attempt = build_replay_test(build_artefact(test, None, ()), "vm", 3)
    assert (attempt.seed, attempt.settings(), attempt.clock, attempt.subnet) == (10, test.settings(), "monotonic", None)


@pytest.mark.parametrize(
    ("env", "options"),
    [
        ("local", "--at 1 --exec true"),
        ("local", "--wall 5"),
        ("vm", "--at 1"),
        ("vm", "--exec true"),
        ("vm", "--times 2 --at 1 --exec true"),
        ("vm", "--fail-fast"),
        ("vm", "--aim-anew"),
        ("vm", "--bisect"),
    ],
)
def test_an_option_that_cannot_apply_is_refused(tmp_path, capsys, env, options):
    save(path := tmp_path / "artefact.json", build_artefact(define(Options(env=env), 1), None, ()))
    assert cli.call(["replay", str(path), *options.split()]) == 254
    assert options.split()[0] in capsys.readouterr().err


@pytest.mark.integration
@pytest.mark.parametrize("field", ["monotonic_ns", "wall_ns"])
def test_a_stored_origin_that_no_clock_can_have_is_refused(tmp_path, capsys, field):
    cli.call(["run", "--env", "sim", "--nemesis", "none", "--time-limit", "1", "--seed", "1", "--store", str(tmp_path)])
    run = (tmp_path / "latest").resolve()
    save(run / "artefact.json", build_artefact(define(Options(env="vm"), 1), None, ()))
    results = json.loads((run / "results.json").read_text())
    for reading in (10**18, 10**400):
        results["origin"] = {"clock": "boot", "monotonic_ns": 0, "wall_ns": 0, field: reading}
        (run / "results.json").write_text(json.dumps(results))
        assert (read_results(run) is None) == (reading == 10**400)
    assert cli.call(["replay", str(run), "--at", "0.1", "--exec", "true"]) == 254
    assert "results.json" in capsys.readouterr().err.splitlines()[-1]
