"""The exceptions by which a step of the smoke test fails or is skipped."""

from __future__ import annotations


class StepFailed(Exception):  # noqa: N818 - a finding
    """An error for a problem of the adapter. The message describes it and says how to fix it."""


class StepSkipped(Exception):  # noqa: N818 - a finding
    """The step could not be run, or was inconclusive."""


class NotApplicable(Exception):  # noqa: N818 - a finding
    """The step needs an optional feature or a key that the adapter lacks. The steps that need it are still tried."""
