"""Fixtures that run the adapters of support/toys/flawed_cluster.py."""

import pytest

from splitbrain.harness.environments.sim.programs.support import why_unavailable
from support.processes.local_commands import run_command
from support.runs.flawed_runs import format_options, read_results


@pytest.fixture
def simulated(splitbrain):
    """Return a function like `splitbrain`, whose command is followed by the arguments of `format_options`."""
    if (reason := why_unavailable()) is not None:
        pytest.skip(reason)
    return lambda command, *arguments, **options: splitbrain(*command.split(), *format_options(*arguments, **options))


@pytest.fixture
def run(simulated):
    """Return a function that returns the results of a simulated run."""
    return lambda *arguments, **options: read_results(*simulated("run --json --seed 1", *arguments, **options)[1:])


@pytest.fixture
def run_locally(tmp_path, monkeypatch):
    """Return a function that returns the results of a run on local nodes."""
    monkeypatch.chdir(tmp_path)

    def run_locally(*arguments, seed=1, **options):
        done = run_command(tmp_path, "run", "--json", *format_options(*arguments, env="local", seed=seed, **options))
        return read_results(done.stdout, done.stderr)

    return run_locally
