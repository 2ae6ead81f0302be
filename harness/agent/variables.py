"""The environment variables that a node's programs inherit on the machine where they start.

A variable may send a server to the user's own data, as ETCD_WAL_DIR does, and no list of such variables is complete. So
a node inherits only `BASIC_VARIABLES` from a shell or an SSH login. `nodes.variables` adds what the user asks for.

An image is a part of the system under test, and a client process is the user's own program. Both keep their variables,
apart from proxies.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase

BASIC_VARIABLES = (
    *("PATH", "LD_LIBRARY_PATH", "NIX_LD", "NIX_LD_LIBRARY_PATH", "JAVA_HOME"),
    *("PYTHONPATH", "PYTHONHOME", "PYTHONUSERBASE", "PYTHONPYCACHEPREFIX", "PYTHONDONTWRITEBYTECODE"),
    *("HOME", "USER", "LOGNAME", "TMPDIR", "LANG", "LANGUAGE", "LC_*", "TZ"),
)
"""The patterns of the variables that describe a machine: where its programs are, who runs them, and its locale."""

OWN_VARIABLES = ("SPLITBRAIN_DIRECTORY", "XTABLES_LOCKFILE")
"""The variables that the harness sets for an agent, and that the agent's descendants need too."""

_PROXY = r"(?i)(npm_config_|global_agent_)?(https?|ftp|all|no|socks5?|wss?|(no_)?grpc)_proxy|npm_config_(no)?proxy"
"""Traffic through a proxy would fail, or bypass a partition. `no_proxy=*` does not help, since wget and gRPC ignore it.

Not every name that ends in `_proxy` is meant. `KC_PROXY`, for example, configures Keycloak itself.
"""

_JAVA_OPTIONS = ("JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS", "JAVA_OPTS")
_JAVA_PROXY = r"(?<!\S)-D((https?|ftp)\.(proxy|nonProxy)\w+|socksProxy\w+|java\.net\.useSystemProxies)=\S*\s*"
"""Java takes its proxies from options such as `-Dhttp.proxyHost=proxy`."""


def select_variables(variables: Mapping[str, str], patterns: Collection[str] = BASIC_VARIABLES) -> dict[str, str]:
    """Return the variables whose names match any of the patterns, such as `LC_*`."""
    return {name: value for name, value in variables.items() if any(fnmatchcase(name, each) for each in patterns)}


def remove_proxies(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables without their proxies, for a process that must reach the nodes directly."""
    direct = {}
    for name, value in variables.items():
        if not is_proxy(name):
            direct[name] = re.sub(_JAVA_PROXY, "", value) if name in _JAVA_OPTIONS else value
    return direct


def is_proxy(name: str) -> bool:
    """Return whether the variable names a proxy, or the hosts that need no proxy."""
    return re.fullmatch(_PROXY, name) is not None
