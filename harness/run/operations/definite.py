"""Advise on a client that reports refused connections as indeterminate. Runs and `splitbrain try` share this advice.

The checker must allow for every indeterminate update to take effect at any later time. That slows it down, and can
explain away a violation.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.checkers.history import NEMESIS, Event
from splitbrain.harness.clients.refusals import is_refused_connection
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.support import list_own_attributes

_MIN_INDETERMINATE = 20
"""Fewer operations cost the checker too little for a warning."""


def list_definite_warnings(system: System, events: Sequence[Event]) -> list[Gap]:
    """Return the advice for a run with this history, if there is any."""
    errors = [event.error for event in events if event.type == "info" and event.process != NEMESIS]
    advice = suggest_definite(system, errors) if len(errors) >= _MIN_INDETERMINATE else None
    return [advice] if advice else []


def suggest_definite(system: System, errors: Sequence[object]) -> Gap | None:
    """Return advice if most of these errors of indeterminate operations are refused connections."""
    refused = [str(error) for error in errors if is_refused_connection(error)]
    if 2 * len(refused) <= len(errors):
        return None
    if system.client_process_pool is not None:
        means = "let the client reply `fail` to them"
    elif "client" not in list_own_attributes(type(system)):
        return None  # the user cannot change a built-in client
    elif all(error.startswith("ConnectionRefusedError") for error in refused):
        means = "add ConnectionRefusedError to `definite`"
    else:  # a library's own exception, such as URLError, also stands for errors after the request was sent
        means = "catch them, and raise `splitbrain.Definite`"
    problem = f"{len(refused)} of {len(errors)} indeterminate operations were refused connections"
    advice = f"{means}, unless the client may have sent the operation before, as in a retry"
    return Gap(Effect.WARN, "definite", problem, advice)
