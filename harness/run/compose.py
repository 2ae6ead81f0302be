"""The one place where the definition of a test becomes a system, an environment and a run."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.generator.scheduled import ScheduledOperation
from splitbrain.harness.options import RANDOM_TUNING
from splitbrain.harness.run import choose_environment
from splitbrain.harness.run.judge import Results
from splitbrain.harness.run.runner import run
from splitbrain.harness.store import RunDirectory, Say
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.test import Test


def run_test(
    test: Test,
    directory: RunDirectory,
    say: Say = lambda notice: None,
    watch: Callable[[Environment], AbstractContextManager[None]] = lambda environment: nullcontext(),
    issued: list[ScheduledOperation] | None = None,
) -> Results:
    """Run the test in this process and return its results; what `watch` returns is entered while it runs.

    Raises `UsageError` if the system cannot run in that environment. `local` needs a process in a private namespace.
    """
    if test.environment != SimEnvironment.name:
        ignore_proxies()
    # libfaketime does not touch the monotonic clock, so nodes must use the other one to be affected.
    clock_base = "realtime" if test.clock == "libfaketime" else "monotonic"
    kind = SYSTEMS.find(test.system)
    tuning = test.settings()
    if test.tuning == RANDOM_TUNING:
        say(f"nodes run with {', '.join(f'{name}={value}' for name, value in tuning.items()) or 'default settings'}")
    system = kind(mutant=test.mutant, clock_base=clock_base, tuning=tuning)
    environment = choose_environment.make(test, system, directory.path, say)
    with watch(environment):
        return run(test, environment, system, directory, issued)


def ignore_proxies() -> None:
    """Let clients connect directly: nodes are never behind a proxy."""
    os.environ |= dict.fromkeys(("no_proxy", "NO_PROXY"), "*")
