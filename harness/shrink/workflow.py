"""Shrink a recorded failure: choose where, search there, and store the result. Start reading the package here."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from msgspec import UNSET, Struct
from msgspec.structs import replace

from splitbrain.harness.definition.builder import fix_tuning, with_schedule
from splitbrain.harness.definition.layers import needs_disk_layer
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.environments import AUTO
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.capabilities import Capability
from splitbrain.harness.replay.plan import build_replay_test
from splitbrain.harness.replay.trust import with_code, with_sensitive_settings
from splitbrain.harness.run.environment import choose
from splitbrain.harness.run.wrapper import unwrap
from splitbrain.harness.safety.escape import short
from splitbrain.harness.shrink.comparison import add_comparison
from splitbrain.harness.shrink.original import RecordedFailure, to_original
from splitbrain.harness.shrink.real_nodes.workflow import shrink_to_scenario
from splitbrain.harness.shrink.shrunk_run import ShrunkRun
from splitbrain.harness.shrink.simulator import Status, run_search, save_shrunk_run
from splitbrain.harness.shrink.summary import Summary
from splitbrain.harness.store import RunDirectory, Say, claim_directory, create_run_directory
from splitbrain.harness.stored_runs.artefact import Artefact
from splitbrain.harness.systems import can_simulate
from splitbrain.harness.version import VERSION

_ENVIRONMENTS = ("local", "docker")
"""Where splitbrain can start fresh clusters of any system."""


class Request(Struct, frozen=True):
    """The options of `splitbrain shrink`. `original` is the path of the run or the artefact.

    `system`, `workload` and `settings` are the code and the sensitive settings that the user has confirmed.
    """

    original: Path
    environment: str | None
    system: str | None
    workload: str | None
    settings: Mapping[str, object]
    budget_s: float
    jobs: int
    wall_s: float
    store: Path
    directory: Path | None


def shrink(
    failure: RecordedFailure, request: Request, prepare: Callable[[str], None], say: Say, status: Status
) -> tuple[Summary, ShrunkRun | None]:
    """Return the summary of the search, and the shrunk run if the failure recurred. Raises `UsageError`.

    `prepare` is called with the name of the chosen environment before anything runs, since `local` needs this process
    to be in a private namespace. Ctrl-C ends the search, and the result so far is saved.
    """
    summary, shrunk = _search(failure, request, prepare, say, status)
    recorded_version = failure.artefact.version
    if shrunk is None and recorded_version != VERSION:
        note = (
            f"splitbrain {short(recorded_version, 40)} recorded the failure, and this version may give it another "
            "signature; if `splitbrain replay` of the run fails differently, shrink that replay"
        )
        summary = replace(summary, notes=[*summary.notes, note])
    return summary, shrunk


def _search(
    failure: RecordedFailure, request: Request, prepare: Callable[[str], None], say: Say, status: Status
) -> tuple[Summary, ShrunkRun | None]:
    if not uses_simulator(failure.artefact.definition, request.environment, request.system):
        confirmed = _confirm_test(failure.artefact, request)
        prepare(confirmed.environment)
        with _reserve_directory(request, say) as create_directory:
            return shrink_to_scenario(failure, confirmed, request.original, request.wall_s, create_directory, say)
    prepare(SimEnvironment.name)
    original = to_original(failure, request.system, request.workload)
    with _reserve_directory(request, say) as create_directory:
        summary, test = run_search(original, request.budget_s, request.jobs, status)
        if test is None:
            return summary, None
        summary = add_comparison(replace(summary, original=str(request.original)), failure, original.test.tuning, test)
        return save_shrunk_run(summary, test, original.target, create_directory(test), say)


def uses_simulator(recorded: Test, environment: str | None = None, system: str | None = None) -> bool:
    """Return whether the test is shrunk in the simulator, given the options of `splitbrain shrink`. Runs no user code.

    By default, that holds for a simulated run, and for a run of the built-in Raft that needs no real files.
    """
    if environment is not None:
        return environment == SimEnvironment.name
    if recorded.environment == SimEnvironment.name:
        return True
    is_built_in = system in (None, recorded.system) and can_simulate(recorded.system) and not recorded.client
    return is_built_in and not (needs_disk_layer(recorded) or recorded.needs(Capability.DATA))


def _confirm_test(artefact: Artefact, request: Request) -> Test:
    """Return the recorded test for fresh clusters, with the code and settings of the user. Raises `UsageError`."""
    recorded = with_code(artefact.definition, request.system, request.workload)
    environment = choose(AUTO)[0] if request.environment == AUTO else request.environment
    environment = environment or unwrap(recorded.environment)
    if environment not in _ENVIRONMENTS:
        problem = f"{short(recorded.system)} is shrunk on fresh clusters, which --env {short(environment)} cannot start"
        raise UsageError(
            f"{problem}; use --env local or --env docker, or `splitbrain export --pytest` without shrinking"
        )
    test = build_replay_test(replace(artefact, definition=recorded), environment, 0)
    test = validate_test(with_sensitive_settings(test, environment, request.settings), runs_own_code=True)
    validate_test(with_schedule(test, artefact.schedule), runs_own_code=True)
    choose(environment)
    return replace(fix_tuning(test), fail_fast=UNSET)


@contextmanager
def _reserve_directory(request: Request, say: Say) -> Iterator[Callable[[Test], RunDirectory]]:
    """Yield a function that returns the directory of the shrunk run. Raises `UsageError` now if that would fail."""
    if request.directory is not None:
        with scratch_directory() as no_store:  # holds the links to a run that is outside any store
            chosen = claim_directory(no_store, request.directory)
            yield lambda test: chosen
        return
    try:
        request.store.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise UsageError(f"--store {request.store}: {error.strerror}; name a writable directory") from error
    yield lambda test: create_run_directory(request.store, f"{test.name}-shrunk", say=say)
