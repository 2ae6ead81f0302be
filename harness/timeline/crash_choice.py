"""Choose the crashes that may have led to a violation: those that a run keeps, and those that a bug report shows."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from splitbrain.harness.agent.disk_layer.operations import FAILED
from splitbrain.harness.environments.crash_recorder import Crash

_LAST_CRASHES = 3


def choose_crashes(crashes: Sequence[Crash], periods: Sequence[tuple[float, float]], served_s: float) -> list[Crash]:
    """Return, for each violation, a node's last crashes before its end, and the first since its evidence began.

    Starts that failed are left out, unless the disk failed in them: they would displace the crash that caused them.
    """

    def is_failed_start(crash: Crash) -> bool:
        has_error = any(each.outcome == FAILED and each.time > crash.began for each in crash.operations or ())
        return crash.has_exited and crash.began > served_s and crash.number > 1 and not has_error

    candidates = [crash for crash in crashes if not is_failed_start(crash)]
    chosen = dict[int, Crash]()
    earlier = 0
    for begin_s, end_s in periods:
        before = [crash for crash in candidates if (crash.began if crash.has_exited else crash.time) <= end_s]
        first = [crash for crash in before if crash.time >= begin_s][:1]
        chosen |= {crash.number: crash for crash in (*first, *before[-_LAST_CRASHES:])}
        earlier = max(earlier, len(before) + crashes[0].number - 1 if before else 0)
    return [replace(chosen[number], left_out=earlier - len(chosen)) for number in sorted(chosen)]
