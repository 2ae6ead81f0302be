"""Escape the commands of CI systems in pytest's reports.

A report quotes much besides the message of an assertion: the arguments and locals of each frame, the operands of a
comparison, and captured output. Any of these may have a value that the system under test has returned.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, Any

from splitbrain.harness.safety.escape import ci_log

if TYPE_CHECKING:
    import pytest


def escape_report(report: pytest.TestReport) -> None:
    """Change every text of the report. Its structure stays, so pytest and its plugins format it as usual."""
    report.longrepr = _escape(report.longrepr)
    report.sections = _escape(report.sections)
    if hasattr(report, "wasxfail"):
        report.wasxfail = ci_log(report.wasxfail)


def _escape(part: Any) -> Any:  # noqa: ANN401 - any part of a traceback
    if isinstance(part, str):
        return ci_log(part)
    if type(part) in (list, tuple):
        return type(part)(map(_escape, part))
    if dataclasses.is_dataclass(part):
        vars(part).update({name: _escape(value) for name, value in vars(part).items()})
    return part
