"""Build the system and the environment that a test defines, and run the test on them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING

from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.layers import crashes_first_start
from splitbrain.harness.definition.options import RANDOM_TUNING
from splitbrain.harness.definition.presets import describe_profile
from splitbrain.harness.definition.profiles import PROFILES
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.generator.explicit import ScheduledOperation
from splitbrain.harness.nodes.proxies import ignore_proxies
from splitbrain.harness.nodes.timeouts import read_timeouts
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.run.environment import create_environment
from splitbrain.harness.run.runner import run
from splitbrain.harness.run.wrapper import WRAPPERS
from splitbrain.harness.store import RunDirectory, Say
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.run_state import get_run_state
from splitbrain.harness.workloads import WORKLOADS

if TYPE_CHECKING:
    from splitbrain.harness.run.secrets import RunSecrets


def run_test(
    test: Test,
    directory: RunDirectory,
    say: Say = lambda notice: None,
    watch: Callable[[Environment], AbstractContextManager[None]] = lambda environment: nullcontext(),
    issued: list[ScheduledOperation] | None = None,
    repeats_failure: bool = True,
) -> Results:
    """Do what `run_here` does, unless the test's environment is a wrapper, which calls that in its own process."""
    if test.environment in WRAPPERS:
        return WRAPPERS[test.environment].run(test, directory, say)
    return run_here(test, directory, say, watch, issued, repeats_failure)


def run_here(
    test: Test,
    directory: RunDirectory,
    say: Say,
    watch: Callable[[Environment], AbstractContextManager[None]] = lambda environment: nullcontext(),
    issued: list[ScheduledOperation] | None = None,
    repeats_failure: bool = True,
) -> Results:
    """Run the test in this process and return its results. The context manager from `watch` encloses the run.

    Raises `UsageError` if the system cannot run in the test's environment. For `local`, this process must be in a
    private namespace. The operations of the main phase are appended to `issued`. For real nodes, this disables proxies
    in `os.environ`. With `repeats_failure`, a simulated program that fails is run again to compare the digests.
    """
    if not ENVIRONMENTS[test.environment].is_simulated:
        ignore_proxies()
    # libfaketime does not affect the monotonic clock, so nodes must use the real-time clock to see clock faults.
    clock_base = "realtime" if test.clock == "libfaketime" else "monotonic"
    system = test.new_system(clock_base)
    secrets = _create_secrets(test, system, directory)
    say = say if secrets is None else secrets.hide_in_notices(say)
    with nullcontext() if secrets is None else secrets.hiding_errors():
        _announce(test, say)
        test = settle_timeouts(test, system)
        environment = create_environment(test, system, directory.path, say)
        _warn_about_test(test, system, environment.warnings)
        may_leak = environment.is_simulated and environment.has_processes
        is_repeated = may_leak and repeats_failure and not crashes_first_start(test)
        run_again = partial(_run_again, test, say) if is_repeated else None
        renew = partial(_renew, test, system, clock_base, directory, say)
        with watch(environment):
            return run(test, environment, system, directory, issued, run_again, renew, secrets)


def _create_secrets(test: Test, system: System, directory: RunDirectory) -> RunSecrets | None:
    """Return None if only splitbrain's own code runs. That prints no secret, and its short runs should start fast."""
    if ENVIRONMENTS[test.environment].is_simulated and test.system in SYSTEMS and test.workload in WORKLOADS:
        return None
    from splitbrain.harness.run.secrets import RunSecrets

    return RunSecrets(test, system, directory.path)


def _announce(test: Test, say: Say) -> None:
    """Say what the seed has chosen."""
    if test.variation:
        about = f" ({PROFILES[test.profile]})" if test.profile else ""
        say(describe_profile(test.variation.profile + about, test.nemesis))
    if test.tuning == RANDOM_TUNING or test.tuning != test.as_requested.tuning:
        settings = ", ".join(f"{name}={value}" for name, value in test.settings().items())
        say(f"nodes run with {settings or 'default settings'}")


def _renew(
    test: Test, first: System, clock_base: str, directory: RunDirectory, say: Say, number: int
) -> tuple[Environment, System]:
    """Return the environment and the adapter for a further cluster of the same run."""
    system = test.new_system(clock_base)
    settle_timeouts(test, system)
    get_run_state(system).seed = f"{test.seed}/{number}"  # or every cluster would have the same torn writes
    get_run_state(system).answers = get_run_state(first).answers  # the results tell of all clusters
    return create_environment(test, system, directory.path, say), system


def _run_again(test: Test, say: Say) -> Results:
    from splitbrain.harness.environments.temporary import scratch_directory  # needs Linux, as simulated programs do

    say("the run failed; simulating it again to check that it repeats")
    with scratch_directory() as scratch:
        return run_test(test, RunDirectory(scratch, scratch), repeats_failure=False)


def _warn_about_test(test: Test, system: System, warnings: Warnings) -> None:
    """Warn of what the test cannot do, because its adapter, its workload or its client lacks something."""
    workload = WORKLOADS.find(test.workload)
    if test.fail_fast and not workload.is_prefix_closed:
        cause = f"the workload {workload.name} does not set `is_prefix_closed`"
        warnings.add("workload", f"--fail-fast can see only crashes, because {cause}", "set it, or omit --fail-fast")
    if test.has_rounds and not workload.is_repeatable:
        cause = "it does not set `is_repeatable`"
        message = f"the workload {workload.name} cannot run in rounds, because {cause}; the run has only one round"
        warnings.add("workload", message, "set it if the workload can begin again on new keys")

    if test.client_command is not None:
        from splitbrain.harness.definition.client_probe import find_warnings  # simulated runs need no asyncio

        warnings.include(find_warnings(test.system_class, test.client_command))


def settle_timeouts(test: Test, system: System) -> Test:
    """Give the test and the new system the same timeouts, and return the test. Raises `UsageError`.

    The test's values apply, except those that no option overrides and that the instance sets differently from its
    class, in `__init__` or with a property.
    """
    of_class = read_timeouts(type(system))._asdict()
    of_instance = read_timeouts(system)._asdict()
    own = {name: value for name, value in of_instance.items() if value != of_class[name]}
    timeouts = test.timeouts._replace(**own | test.timeout_options)
    for name, value in timeouts._asdict().items():
        if value != of_instance[name]:
            try:
                setattr(system, f"{name}_s", value)
            except AttributeError:
                problem = f"{name}_s is a read-only property, so it cannot be set to {value:g}"
                raise UsageError(f"--system {system.name}: {problem}; assign it in `__init__` instead") from None
    return test.with_timeouts(timeouts)
