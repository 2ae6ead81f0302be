"""A harness that stops at one step of its first fault, to be killed there.

python stoppable_harness.py STEP MARK run --env ENVIRONMENT ...   MARK is a file that is created when it has stopped
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Mapping
from pathlib import Path

from splitbrain.harness import cli
from splitbrain.harness.cleanup.undo_log import FileUndoLog
from splitbrain.harness.environments.base import FaultActions
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.nemesis.faults.process import ProcessInjection
from splitbrain.harness.nemesis.history import Evidence
from splitbrain.harness.nemesis.injection import Injection, Observations
from splitbrain.harness.run import lifecycle

STEPS = ("before-entry", "after-entry", "after-apply", "after-evidence", "after-undo", "before-strike")


def reached(step: str) -> None:
    """Stop if this is the requested step."""
    if step == sys.argv[1]:
        Path(sys.argv[2]).touch()
        while True:
            signal.pause()


class StoppingUndoLog(FileUndoLog):
    def record_fault(self, fault: str, resolved: Mapping[str, object], description: str) -> int:
        reached("before-entry")
        number = super().record_fault(fault, resolved, description)
        reached("after-entry")
        return number

    def mark_undone(self, number: int) -> None:
        reached("before-strike")
        super().mark_undone(number)


def make_stopping(injection: type[Injection]) -> None:
    """Let injections of that class stop after each of their steps."""
    apply, undo, evidence = injection.apply, injection.undo, injection.evidence

    async def stopping_apply(self: Injection, environment: FaultActions) -> Mapping[str, bool] | None:
        hit = await apply(self, environment)
        reached("after-apply")
        return hit

    async def stopping_undo(self: Injection, environment: FaultActions) -> None:
        await undo(self, environment)
        reached("after-undo")

    def stopping_evidence(self: Injection, observed: Observations) -> Evidence | None:
        found = evidence(self, observed)
        if found is not None:
            reached("after-evidence")
        return found

    injection.apply, injection.undo = stopping_apply, stopping_undo  # type: ignore[method-assign]
    injection.evidence = stopping_evidence  # type: ignore[method-assign]


def main() -> None:
    if "local" in sys.argv and not namespaces.is_inside():
        sys.exit(namespaces.reexecute([sys.executable, "-P", __file__, *sys.argv[1:]]))
    lifecycle.FileUndoLog = StoppingUndoLog
    for injection in {*Injection.__subclasses__(), *ProcessInjection.__subclasses__()} - {ProcessInjection}:
        make_stopping(injection)
    sys.exit(cli.call(sys.argv[3:]))


if __name__ == "__main__":
    main()
