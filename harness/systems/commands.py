"""Ask an adapter for the commands that prepare, start and upgrade a node, and validate its answers.

Every function raises `UsageError` for an answer of the wrong form.
"""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any

from splitbrain.harness.agent.measurements import NO_ROLE
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import NodeLocation, to_argv
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.base import System, format_error_location
from splitbrain.harness.systems.run_state import get_run_state

Commands = Mapping[str, list[str]]
"""The command of each role of a node. A node without roles has one command, under `NO_ROLE`."""

_ROLE_NAME = r"[A-Za-z0-9][A-Za-z0-9_.-]{0,39}"
"""Roles appear in `--nemesis`, and in the names of directories and containers."""
_OUTSIDE_PATH = r"(?<![\w./:])(?:\.\./?)*/\w[\w./-]*"
"""The path in `--dir=/var/lib/kv` or in `dir ../shared`, but nothing in `data/log` or in `http://n1/status`."""


def ask_adapter(system: System, method: str, node: NodeLocation, argument: object) -> Any:  # noqa: ANN401
    """Call a method such as `command` for a node, usually with all nodes. Converts its exceptions to `UsageError`."""
    try:
        answer = getattr(system, method)(node, argument)
    except UsageError:
        raise
    except Exception as error:
        description = f"{type(error).__name__}: {short(str(error))}{format_error_location(error, type(system))}"
        raise UsageError(f"--system {system.name}: `{method}` raised {description}") from error
    get_run_state(system).answers.note(method, answer)
    return answer


def _read_command(system: System, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[str]:
    """Return the result of `command`. It may be empty only for a deployment, which already has its commands."""
    command = ask_adapter(system, "command", node, nodes)
    if command == [] and system.list_fixed_nodes():
        return []
    is_list = isinstance(command, Sequence) and not isinstance(command, str)
    if not (is_list and command):
        actual = f"not {short(repr(command))}"
        raise UsageError(f'--system {system.name}: `command` must return a list such as ["redis-server"], {actual}')
    for word in command:
        if not isinstance(word, str):
            raise UsageError(f"--system {system.name}: `command` must return strings, so convert {short(repr(word))}")
    return list(command)


def read_setup_commands(system: System, node: NodeLocation, nodes: Sequence[NodeLocation]) -> list[list[str]]:
    """Return the commands that prepare the node. As in `node.run`, a string is a shell command line."""
    commands = ask_adapter(system, "setup_commands", node, nodes)
    if not isinstance(commands, list | tuple) or not all(_is_argv(item) or isinstance(item, str) for item in commands):
        raise _wrong_answer(system, "setup_commands", 'a list of commands such as [["initdb", "data"]]', commands)
    return [to_argv(command) for command in commands]


def read_start_commands(system: System, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Commands:
    """Return the result of `role_commands`, or that of `command` if the node has no roles."""
    roles = ask_adapter(system, "role_commands", node, nodes)
    if roles == {}:
        return {NO_ROLE: _read_command(system, node, nodes)}
    if not isinstance(roles, Mapping) or not all(map(_is_argv, roles.values())):
        raise _wrong_answer(system, "role_commands", 'a dict such as {"router": ["mongos"]}', roles)
    for role in roles:
        if not isinstance(role, str) or not re.fullmatch(_ROLE_NAME, role):
            raise _wrong_answer(system, "role_commands", "role names of up to 40 letters, digits and _.-", role)
    return {role: list(command) for role, command in roles.items()}


def read_upgraded_commands(system: System, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Commands:
    """Return the commands of the node after its upgrade. Roles that `upgrade_command` leaves out keep theirs."""
    old = read_start_commands(system, node, nodes)
    new = ask_adapter(system, "upgrade_command", node, nodes)
    if new is None and system.upgrade_image is not None:
        return old
    if NO_ROLE in old:
        if not _is_argv(new):
            raise _wrong_answer(system, "upgrade_command", 'a list such as ["/opt/new/server"]', new)
        return {NO_ROLE: list(new)}
    if not (isinstance(new, Mapping) and new and new.keys() <= old.keys() and all(map(_is_argv, new.values()))):
        expected = f"a dict with commands for roles of {node.name} ({', '.join(old)})"
        raise _wrong_answer(system, "upgrade_command", expected, new)
    return {role: list(new.get(role, command)) for role, command in old.items()}


def find_configured_paths(system: System, node: NodeLocation, nodes: Sequence[NodeLocation]) -> set[str]:
    """Return the absolute paths, and those with `..`, in the node's commands, variables and generated files."""
    roles = ask_adapter(system, "role_commands", node, nodes)
    commands = roles.values() or [ask_adapter(system, "command", node, nodes)]
    texts = [
        *(word for command in commands for word in command),
        *ask_adapter(system, "variables", node, nodes).values(),
        *ask_adapter(system, "files", node, nodes).values(),
    ]
    paths = {path for text in texts for path in re.findall(_OUTSIDE_PATH, text)}
    return {posixpath.normpath(posixpath.join(node.directory, path)) for path in paths}


def defines_upgrade_command(system: System) -> bool:
    """Return whether the adapter overrides `upgrade_command`."""
    return type(system).upgrade_command is not System.upgrade_command


def format_commands(commands: Commands) -> str:
    """Return the commands as one line of limited length, each after its role."""
    parts = []
    for role, command in commands.items():
        line = short(shlex.join(command))
        parts.append(f"{role}: {line}" if role else line)
    return "; ".join(parts)


def _is_argv(command: object) -> bool:
    return isinstance(command, list | tuple) and bool(command) and all(isinstance(word, str) for word in command)


def _wrong_answer(system: System, method: str, expected: str, actual: object) -> UsageError:
    return UsageError(f"--system {system.name}: `{method}` must return {expected}, not {short(repr(actual))}")
