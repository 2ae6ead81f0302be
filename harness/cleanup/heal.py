"""Clean up after killed harnesses, using their undo logs.

`harness.cleanup.undo_log` defines the file format, and each environment removes its own resources.

A built-in fault never outlives the resources of its run: packet filters live in containers, in a namespace, or in
chains named after the run. So removing the resources of a dead run also undoes these faults. Custom faults are only
listed, because code is never run on the word of a stored file.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

import msgspec

from splitbrain.harness.cleanup.undo_log import AbandonedLog, FaultEntry, UnreadableLog, lock_abandoned_logs
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.temporary import remove_all_abandoned
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.faults.process import ShutdownFault
from splitbrain.harness.safety.escape import short

Say = Callable[[str], None]


def heal(say: Say) -> bool:
    """Clean up after the runs in abandoned undo logs, and return whether nothing is left.

    If something cannot be removed now, for example because its machine is down, its undo log is kept for the next
    attempt.
    """
    with lock_abandoned_logs() as logs:
        complete = [_heal_run(log, say) for log in logs]
    return all(complete)


def heal_unrecorded(say: Say) -> bool:
    """Remove resources of dead runs that have no undo log, and return whether nothing is left."""
    try:
        for environment in ENVIRONMENTS.values():
            _run_coroutine(environment.reclaim_unrecorded(say))
        return remove_all_abandoned(say)
    except (EnvironmentFailure, OSError) as failure:
        say(f"not cleaned up: {failure}")
        return False


def _heal_run(log: AbandonedLog | UnreadableLog, say: Say) -> bool:
    """Clean up after one run, report each step through `say`, and return whether the cleanup was complete.

    If it was, the undo log is removed.
    """
    if isinstance(log, UnreadableLog):
        say(f"{log.path}: not cleaned up: {log.reason}")
        return False
    lines: list[str] = []
    try:
        _reclaim_resources(log, lines.append)
        log.remove()
    except EnvironmentFailure as failure:
        complete = False
        lines.append(f"not cleaned up: {failure}")
    else:
        complete = True
        undone = [_describe_fault(entry) for entry in log.active_faults]
        lines = [*undone, *lines] or ["nothing was left"]
    for line in lines:
        say(f"{log.run.environment} run {log.run.directory}, whose splitbrain process died: {line}")
    return complete


def _describe_fault(entry: FaultEntry) -> str:
    """Return what has become of a fault that was active when its harness died."""
    if _is_built_in(entry):
        return f"undone: {entry.fault}, {entry.description}"
    fault = f"the custom fault {short(entry.fault)} at {short(entry.description)}"
    return f"not undone: {fault}; if its effect outlives the run, do what its `stop` does"


def _is_built_in(entry: FaultEntry) -> bool:
    return entry.fault in FAULTS and "name" not in entry.resolved  # a custom fault may have a built-in name


def _run_coroutine(coroutine: Coroutine[Any, Any, None]) -> None:
    import asyncio  # imported lazily: every run looks for abandoned undo logs, and rarely finds any

    asyncio.run(coroutine)


def _reclaim_resources(log: AbandonedLog, say: Say) -> None:
    """Let the run's environment remove what is left of it. Raises `EnvironmentFailure`."""
    run = log.run
    shutdowns = [e for e in log.active_faults if e.fault == ShutdownFault.name and _is_built_in(e)]
    environment = ENVIRONMENTS.get(run.environment)
    if environment is None:
        raise EnvironmentFailure(
            f"unknown environment {run.environment}: use the splitbrain version that started the run"
        )
    try:
        stopped = [node for entry in shutdowns for node in ShutdownFault.decode_injection(entry.resolved).nodes]
        _run_coroutine(environment.reclaim({**run.machines, "stopped": stopped}, say))
    except msgspec.ValidationError as error:
        version = "its undo log was written by another version of splitbrain: use that version"
        raise EnvironmentFailure(f"{version} ({error})") from error
