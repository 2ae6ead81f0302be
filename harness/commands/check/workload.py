"""`splitbrain check --workload`: check a history with a workload that the user names."""

import sys
from contextlib import redirect_stdout
from pathlib import Path

from msgspec.structs import replace

from splitbrain.checkers import Budget, ModelError, Result, Verdict
from splitbrain.checkers.formats import LoadedHistory
from splitbrain.checkers.inference.check import ModelResult
from splitbrain.checkers.inference.leases import describe_doubt
from splitbrain.checkers.models.properties import EVENTUAL, LINEARIZABLE, RELAXATIONS
from splitbrain.checkers.result import NONE_COMPLETED
from splitbrain.harness.checks.history import require_result
from splitbrain.harness.checks.outcome import crashed_check
from splitbrain.harness.commands.check.flags import CheckOptions
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import DEFINITION
from splitbrain.harness.stored_runs.run import read_isolation_level
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import format_error_location
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.base import Workload
from splitbrain.harness.workloads.leases import HasLeases


def check_with_workload(
    name: str, path: Path, loaded: LoadedHistory, options: CheckOptions, budget: Budget
) -> ModelResult:
    """Return the result of the workload's check; unknown if it crashes. Raises `UsageError` or `ModelError`."""
    history = loaded.history

    def build_unknown(reason: str) -> ModelResult:
        unknown = Result(verdict=Verdict.UNKNOWN, reason=reason, engine="none", operations=len(history))
        return ModelResult(cls.name, unknown, ())

    with redirect_stdout(sys.stderr):  # what the user's code prints must not spoil `--json`
        cls = WORKLOADS.find(name)
        try:
            workload = _build_workload(name, path, options)
            apply_lease_options(workload, loaded, options)
            result = require_result(workload.check(history, budget))
        except (UsageError, ModelError):
            raise
        except (Exception, SystemExit) as error:  # noqa: BLE001 - a check that crashed proves nothing
            return build_unknown(short(crashed_check(error).reason, 500) + format_error_location(error, cls))
    if result.verdict is Verdict.VALID and not any(op.status == "ok" for op in history):
        return build_unknown(NONE_COMPLETED)
    doubts = {Verdict.VALID: loaded.find_ambiguity_if_valid(cls.name), Verdict.INVALID: loaded.ambiguity_if_invalid}
    if ambiguity := doubts.get(result.verdict):
        raise UsageError(ambiguity)
    hint = ""
    if options.flags.graph and result.verdict is Verdict.INVALID and not (result.violation or result.anomaly):
        hint = "--graph has nothing to draw, since this check gives no counterexample"
    return ModelResult(cls.name, result, (), hint, workload.consistency)


def apply_lease_options(workload: Workload, loaded: LoadedHistory, options: CheckOptions) -> None:
    """Give the workload the margin. Raises `UsageError` for unclear leases, since it is tried on no other reading."""
    if not isinstance(workload, HasLeases):
        if options.flags.lease is not None or options.flags.lease_margin is not None:
            raise UsageError(f"the workload {workload.name} has no leases; omit the options for them, or use --model")
        return
    if loaded.lease_doubt is not None:
        raise UsageError(describe_doubt(loaded))
    if options.lease_margin_ns is not None:
        workload.lease_margin_s = options.lease_margin_ns / 1e9


def _build_workload(name: str, path: Path, options: CheckOptions) -> Workload:
    """Return the workload, with the promises of the options, or else of the run. Raises `UsageError`."""
    flags = options.flags
    if (path / DEFINITION).exists():
        workload = _configure_for_run(name, path, options.system)
        if workload.has_transactions:  # the adapter may have changed since the run
            workload.isolation = read_isolation_level(path) or workload.isolation
    elif options.system is not None:
        raise UsageError(f"--system: only for the directory of a run, which {path} is not; omit it")
    else:
        workload = WORKLOADS.find(name)()
    if (flags.isolation or flags.all_keys) and not workload.has_transactions:
        raise UsageError(f"{'--isolation' if flags.isolation else '--all'}: {name} has no transactions; omit it")
    if flags.consistency and workload.has_transactions:
        raise UsageError(f"--consistency: {name} has transactions; use --isolation instead")
    workload.isolation = flags.isolation or workload.isolation
    if flags.consistency:
        workload.consistency = None if flags.consistency == LINEARIZABLE else flags.consistency
    level = workload.consistency
    if level in (EVENTUAL, *RELAXATIONS) and not workload.can_check(level):
        raise UsageError(f"--workload {name}: cannot check the consistency {level}; use --consistency linearizable")
    return workload


def _configure_for_run(name: str, run: Path, system: str | None) -> Workload:
    """Return the workload as in the run, importing only custom code that the user has named. Raises `UsageError`."""
    try:
        test = untrusted.load(run / DEFINITION, Test)
    except untrusted.BadRecord as error:
        raise UsageError(f"{error}; name the history file to check it without the run's settings") from error
    if system is not None or not SYSTEMS.is_user_code(test.system):
        return replace(test, workload=name, system=system or test.system).new_workload()
    workload = WORKLOADS.find(name)()
    workload.consistency = test.consistency or workload.consistency
    return workload
