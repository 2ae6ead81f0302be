"""Advise on a client that reports refused connections as indeterminate.

The checker must allow for every indeterminate update to take effect at any later time. That slows it down, and can
explain away a violation.
"""

from __future__ import annotations

from collections.abc import Sequence

from splitbrain.harness.clients.refusals import is_refused_connection
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.support import list_own_attributes


def suggest_definite(system: System, errors: Sequence[object]) -> str | None:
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
    return f"{problem}: {means}, unless the client may have sent the operation before, as in a retry"
