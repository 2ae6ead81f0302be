"""The environment variables of a node's programs, of the commands on a node, and of client processes.

Every launcher gets them from `merge_variables`, which has one rule: a process inherits the variables of the place where
it starts, except for the settings below, and the variables that the adapter or the Compose file sets come on top.

The agent applies the rule on its own machine, because only there are the variables of an SSH login or an image known.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

_PROXY = r"(?i)(npm_config_|global_agent_)?(https?|ftp|all|no|socks5?|wss?|(no_)?grpc)_proxy|npm_config_(no)?proxy"
"""Traffic through a proxy would fail, or bypass a partition. `no_proxy=*` does not help, since wget and gRPC ignore it.

Not every name that ends in `_proxy` is meant. `KC_PROXY`, for example, configures Keycloak itself.
"""

_JAVA_OPTIONS = ("JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS", "JAVA_OPTS")
_JAVA_PROXY = r"(?<!\S)-D((https?|ftp)\.(proxy|nonProxy)\w+|socksProxy\w+|java\.net\.useSystemProxies)=\S*\s*"
"""Java takes its proxies from options such as `-Dhttp.proxyHost=proxy`."""

_HARNESS_SETTINGS = frozenset(
    {
        # A server in Python would lose its assertions, die of a warning, or fail to import the files beside it.
        *("PYTHONOPTIMIZE", "PYTHONWARNINGS", "PYTHONSAFEPATH", "PYTHONINSPECT"),
        # Colours in a log would hide its panics and the adapter's patterns.
        *("FORCE_COLOR", "CLICOLOR_FORCE", "PYTHON_COLORS"),
        # If systemd runs the harness, a database would report to that unit, and log to the journal.
        *("NOTIFY_SOCKET", "JOURNAL_STREAM", "WATCHDOG_PID", "WATCHDOG_USEC"),
    }
)
"""The settings that a shell has for the harness, and that would change what a server does."""


def merge_variables(inherited: Mapping[str, str], chosen: Mapping[str, str], is_image: bool = False) -> dict[str, str]:
    """Return all variables of a process. The `chosen` variables were set for it on purpose, and always stay.

    `is_image` says that `inherited` comes from the system's own image, which has no settings of the harness.
    """
    variables = {}
    for name, value in inherited.items():
        if is_proxy(name) or (name in _HARNESS_SETTINGS and not is_image):
            continue
        variables[name] = re.sub(_JAVA_PROXY, "", value) if name in _JAVA_OPTIONS else value
    return {**variables, **chosen}


def is_proxy(name: str) -> bool:
    """Return whether the variable names a proxy, or the hosts that need no proxy."""
    return re.fullmatch(_PROXY, name) is not None
