"""The command line and the variables of the command that runs in the container.

The inner command's own options are not parsed here, because its module may need Linux to be imported.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Sequence
from importlib.util import find_spec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.variables import PASS_VARIABLE, read_passed_variables, read_patterns
from splitbrain.harness.safety.escape import short

PYTEST = "pytest"
EXAMPLE = "splitbrain container run --system kv.py --nemesis partition,kill"

_ENVIRONMENT = "local"
_COMMANDS_WITH_NODES = frozenset({"try", "run", "demo", "campaign", "replay", "shrink"})
_IMPOSSIBLE_COMMANDS = {
    "container": "it cannot run inside itself; name it only once",
    "serve": "the container has no network; open the file report.html of a run or a campaign instead",
}

_INHERITED_VARIABLES = (
    *("TERM", "COLORTERM", "NO_COLOR", "FORCE_COLOR", "TZ"),
    *("SPLITBRAIN_KERNELS", "SPLITBRAIN_MAX_RECORD_BYTES", "SPLITBRAIN_NO_SHRINK"),
)
_PROXY_VARIABLES = ("http_proxy", "https_proxy", "ftp_proxy", "all_proxy", "no_proxy")


def build_inner_command(words: Sequence[str], commands: Collection[str]) -> list[str]:
    """Return the program and the arguments to run in the container. `commands` are those of splitbrain.

    Raises `UsageError` for a command or an option that cannot work there.
    """
    if not words:
        raise UsageError(f"no command given to run in the container, as in `{EXAMPLE}`")
    name, *arguments = words
    if name == PYTEST:
        if find_spec(PYTEST) is None:  # the image has only the libraries that are installed here
            raise UsageError("container pytest: pytest is not installed beside splitbrain; run `pip install pytest`")
        return [PYTEST, *arguments]
    if name not in commands:
        raise UsageError(f"container {short(name)}: no such command; `splitbrain --help` lists them")
    if name in _IMPOSSIBLE_COMMANDS:
        raise UsageError(f"container {name}: {_IMPOSSIBLE_COMMANDS[name]}")
    if name not in _COMMANDS_WITH_NODES:
        return ["splitbrain", name, *arguments]

    for flag, value in pair_with_flags(arguments):
        if flag == "--env" and value != _ENVIRONMENT:
            raise UsageError(f"--env {short(value)}: in the container, nodes are always {_ENVIRONMENT}; leave it out")
        if flag == "--compose":
            raise UsageError("--compose: the container has no Docker Engine; write an adapter, and give --system")
    return ["splitbrain", name, "--env", _ENVIRONMENT, *arguments]


def pair_with_flags(arguments: Sequence[str]) -> Iterator[tuple[str | None, str]]:
    """Yield each word that is not a flag, with the flag directly before it. `--flag=value` counts as two words."""
    flag = None
    for word in arguments:
        if not word.startswith("--"):
            yield flag, word
            flag = None
        elif "=" in word:
            name, _, value = word.partition("=")
            yield name, value
            flag = None
        else:
            flag = word


def select_variables(requested: Sequence[str]) -> list[str]:
    """Return the container's variables as `NAME=VALUE`, or as `NAME` where `docker` is to pass on this process's value.

    A value that is passed on thus appears on no command line. The nodes get the `requested` variables too, and those
    that the user passes to nodes anyway. Raises `UsageError` for a variable that is not set.
    """
    for variable in requested:
        name, equals, _ = variable.partition("=")
        if not re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name):
            raise UsageError(f"--variable {short(name)}: must be NAME or NAME=VALUE")
        if not equals and name not in os.environ:
            raise UsageError(f"--variable {name}: it is not set here; export it, or write {name}=VALUE")
    # Otherwise `docker` adds the proxies of its configuration, which clients would then use to reach the nodes.
    proxies = [f"{spelling}=" for name in _PROXY_VARIABLES for spelling in (name, name.upper())]
    inherited = [name for name in _INHERITED_VARIABLES if name in os.environ]
    passed = read_passed_variables().keys() - {PASS_VARIABLE}
    by_name = {variable.partition("=")[0]: variable for variable in (*proxies, *inherited, *sorted(passed), *requested)}
    if patterns := [*read_patterns(), *(variable.partition("=")[0] for variable in requested)]:
        by_name.setdefault(PASS_VARIABLE, f"{PASS_VARIABLE}={' '.join(patterns)}")
    return list(by_name.values())
