"""Clean up after killed harnesses, using only their ledgers.

Not responsible for what a ledger looks like (`harness.undo_log`), or for removing anything: each environment reclaims
its own resources.

A fault never outlives the resources of its run: packet filters are in containers, in a namespace, or in chains named
after the run. So removing what a dead run made also undoes its faults.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

import msgspec

from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.undo_log import Abandoned, LedgerRun, Unreadable, abandoned

Say = Callable[[str], None]


def heal(say: Say) -> bool:
    """Clean up after the runs in abandoned ledgers, and return whether nothing is left.

    What cannot be removed now, because its machine does not answer, say, stays in its ledger for the next time.
    """
    with abandoned() as ledgers:
        complete = [_heal(ledger, say) for ledger in ledgers]
    return all(complete)


def heal_unrecorded(say: Say) -> bool:
    """Remove what dead runs left behind without a ledger, and return whether nothing is left."""
    try:
        for environment in ENVIRONMENTS.values():
            _wait_for(environment.reclaim_unrecorded(say))
    except EnvironmentFailure as failure:
        say(f"not cleaned up: {failure}")
        return False
    return True


def _heal(ledger: Abandoned | Unreadable, say: Say) -> bool:
    """Report, line by line, what was undone and removed of one run; return whether that was everything."""
    if isinstance(ledger, Unreadable):
        say(f"{ledger.path}: not cleaned up: {ledger.reason}")
        return False
    lines: list[str] = []
    try:
        _reclaim(ledger.run, lines.append)
        ledger.remove()
    except EnvironmentFailure as failure:
        complete = False
        lines.append(f"not cleaned up: {failure}")
    else:
        complete = True
        undone = [f"undone: {entry.fault}, {entry.description}" for entry in ledger.open]
        lines = [*undone, *lines] or ["nothing was left"]
    for line in lines:
        say(f"{ledger.run.environment} run {ledger.run.directory}, whose harness died: {line}")
    return complete


def _wait_for(cleaning: Coroutine[Any, Any, None]) -> None:
    import asyncio  # not at the top: every run asks for abandoned ledgers, and hardly ever is there one

    asyncio.run(cleaning)


def _reclaim(run: LedgerRun, say: Say) -> None:
    """Let the run's environment remove what is left of it. Raises `EnvironmentFailure`."""
    environment = ENVIRONMENTS.get(run.environment)
    if environment is None:
        raise EnvironmentFailure(
            f"unknown environment {run.environment}: use the splitbrain version that started the run"
        )
    try:
        _wait_for(environment.reclaim(run.machines, say))
    except msgspec.ValidationError as error:
        version = "its ledger was written by another version of splitbrain: use that one"
        raise EnvironmentFailure(f"{version} ({error})") from error
