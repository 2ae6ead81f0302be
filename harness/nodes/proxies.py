"""The user's proxies in the harness's own process. Clients must bypass them, but downloads and builds may need them."""

from __future__ import annotations

import os

from splitbrain.harness.agent.variables import is_proxy

_BYPASS = {"no_proxy": "*", "NO_PROXY": "*"}

_replaced: dict[str, str | None] = {}
"""What the user had set in place of `_BYPASS`."""


def ignore_proxies() -> None:
    """Let the clients in this process connect directly: nodes are never behind a proxy.

    Python's libraries obey `no_proxy=*`, so the proxies stay in `os.environ`, where an adapter may look them up to pass
    them on. Native libraries and child processes may not obey it, so they do not see the proxies.
    """
    for name in filter(is_proxy, os.environ):
        os.unsetenv(name)
    for name in _BYPASS:
        _replaced.setdefault(name, os.environ.get(name))
    os.environ |= _BYPASS


def read_user_variables() -> dict[str, str]:
    """Return this process's variables as if `ignore_proxies` had not been called, for a program that calls no node."""
    variables = {**os.environ, **_replaced}
    return {name: value for name, value in variables.items() if value is not None}
