"""The exit code of `splitbrain replay --bisect`, as `git bisect run` expects it."""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.result import Verdict
from splitbrain.harness.failure_signature import Signature
from splitbrain.harness.run.judge import Results

GOOD, BAD, CANNOT_TELL = 0, 1, 125
"""The exit codes that `git bisect run` understands."""


def bisect_code(failure: Signature | None, outcomes: Sequence[Results]) -> int:
    """Return the exit code for `git bisect run`: 1 if the recorded check fails, 0 if all is valid, else 125.

    Comparing the check is enough: one bug may look different from version to version.
    """
    if any(failure is None or name == failure.checker for results in outcomes for name in results.failed_checks):
        return BAD
    valid = bool(outcomes) and all(results.verdict == Verdict.VALID for results in outcomes)
    return GOOD if valid else CANNOT_TELL
