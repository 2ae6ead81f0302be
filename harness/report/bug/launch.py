"""The part of `reproduce.sh` that depends on how the nodes run, and its form for nodes that are plain processes."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Protocol

from splitbrain.harness.definition.test import Test
from splitbrain.harness.report.bug.layout import Layout
from splitbrain.harness.report.bug.saved_data import NodeData, Restart
from splitbrain.harness.report.bug.values import Values
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.description import NodeDescription
from splitbrain.harness.systems.support import declares

SOURCE_SUFFIXES = (".py", ".sh", ".js", ".mjs", ".ts", ".rb", ".pl", ".lua", ".php", ".go", ".java", ".clj", ".exs")
_SYSTEM_DIRECTORIES = ("/bin/", "/sbin/", "/usr/")
_PROGRAM_SUFFIXES = (*SOURCE_SUFFIXES, ".jar", ".so")
_ISOLATION_NOTE = (
    "The nodes run in private namespaces, so you need unprivileged user namespaces or root. They get only the basic "
    'variables of your shell; to pass more, name them, as in `SPLITBRAIN_PASS_ENV="KV_* RUST_LOG"`.'
)


class NoScriptError(Exception):
    """An error for nodes that no script can start. The message is a clause that says why."""


@dataclass(frozen=True)
class Draft:
    """A report that is being written to `directory`. `image_ids` is the stored run's `images`, and so untrusted."""

    test: Test
    system: System
    layout: Layout
    values: Values
    directory: Path
    image_ids: Mapping[str, str]

    def quote(self, command: Sequence[str]) -> str:
        return " ".join(map(self.values.quote, command))


class Launch(NamedTuple):
    """Shell commands, and what the reader must know about them."""

    entry: Sequence[str]
    """These end with `enter_copy`."""
    preparation: Sequence[str]
    nodes: Mapping[str, Sequence[str]]
    """What sets each node up, replaces its data and starts it."""
    notes: Sequence[str] = ()
    """Sentences on what the script needs, and on what it leaves out."""
    doubt: str | None = None
    """Why wrong or missing answers would prove nothing."""
    read_prefixes: Mapping[str, Sequence[str]] = {}
    """The words that run each node's `read_command` where its program is."""
    service_prefix: Sequence[str] = ()
    """The words that run a client in its service."""


class Launcher(Protocol):
    def __call__(self, draft: Draft, restart: Restart) -> Launch:
        """Write the files that the commands need. Raises `NoScriptError` before it writes any."""


def launch_processes(draft: Draft, restart: Restart) -> Launch:
    if not any(declares(type(draft.system), name) for name in ("command", "role_commands")):
        raise NoScriptError("the adapter has no command that starts a node")
    layout = draft.layout
    nodes = {
        node.location.name: _format_node(draft, node, restart.data.get(node.location.name)) for node in layout.nodes
    }
    notes = ["It needs Linux, Python 3, and the programs in its commands."]
    if layout.foreign_place:
        notes.append(f"The nodes' commands are meant for {layout.foreign_place}.")

    notes += _list_outside_needs(draft)
    aliases = []
    if layout.old_root is not None:
        aliases.append(draft.quote(["stand_in_for", str(layout.old_root)]))
        notes.append(
            "The data names the directory that follows `stand_in_for`. If a node needs that, create it as an empty "
            "directory, and the script shows its copy there."
        )

    guard = _format_guard(layout)
    notes.append(_ISOLATION_NOTE)
    if layout.client_address is None:
        return Launch([*guard, "enter_copy"], aliases, nodes, notes)
    locations = [node.location for node in layout.nodes]
    hosts = [f"{location.name}={location.address}" for location in locations]
    connect = shlex.join(["connect", layout.client_address, *hosts])
    return Launch([*guard, "enter_copy bridged"], [*aliases, connect], nodes, notes)


def _list_outside_needs(draft: Draft) -> list[str]:
    """Return a sentence for each program of the nodes that the reader's machine is unlikely to have."""
    commands = [command for node in draft.layout.nodes for command in read_commands(node, None)]
    notes = []
    for word in dict.fromkeys(word for command in commands for word in command):
        is_elsewhere = os.path.isabs(word) and not word.startswith((*_SYSTEM_DIRECTORIES, str(draft.directory)))
        if is_elsewhere and os.path.isfile(word):
            notes.append(
                f"`{os.path.basename(word)}` is not included. Change its path in the script to the path of your copy."
            )
    for command in commands:
        match command:
            case ["python3", "-m", module, *_]:
                notes.append(f"`python3` must be able to import `{module}`.")
    return list(dict.fromkeys(notes))


def _format_guard(layout: Layout) -> list[str]:
    """Return what keeps set-up commands for another machine, which may install or delete anything, off this one."""
    place = layout.foreign_place
    if place is None or not any(node.read_setup_commands() for node in layout.nodes):
        return []
    advice = f"the set-up commands are meant for {place}; read them, and set RUN_HERE=1 on a machine like that"
    return [f'[ -n "${{RUN_HERE:-}}" ] || give_up {shlex.quote(advice)}']


def _format_node(draft: Draft, node: NodeDescription, data: NodeData | None) -> list[str]:
    variables = draft.values.format_variables(node)
    prefix = ["env", *variables] if variables else []
    lines = [" ".join(["run", *prefix, draft.quote(command)]) for command in node.read_setup_commands()]
    commands = read_commands(node, data)
    if data is not None:
        lines.append(shlex.join(["restore", data.archive.name, *list_programs_in_data(node, commands)]))
    lines += [" ".join(["start", *prefix, draft.quote(command)]) for command in commands]
    return lines


def read_commands(node: NodeDescription, data: NodeData | None) -> list[list[str]]:
    """Return the command of each role, in the version that the test started on this data."""
    if data is not None and data.is_upgraded:
        return list(node.read_upgraded_commands().values())
    return list(node.read_start_commands().values())


def locate_files(node: NodeDescription) -> dict[Path, str]:
    """Return the text of each file that the adapter gives the node, by the path at which the node sees it."""
    directory = Path(node.location.directory)
    return {Path(os.path.normpath(directory / name)): text for name, text in node.read_files().items()}


def list_programs_in_data(node: NodeDescription, commands: Sequence[Sequence[str]]) -> list[str]:
    """Return the files in the node's data that its commands may execute. They must not come from a stored archive."""
    data = Path(node.location.data)
    files = locate_files(node)
    programs = [path for path in files if path.suffix in _PROGRAM_SUFFIXES]
    programs += list_programs(commands, node.location.directory, list(files))
    return sorted({str(path.relative_to(data)) for path in programs if data in path.parents})


def list_programs(commands: Sequence[Sequence[str]], directory: str, given: Sequence[Path] = ()) -> list[Path]:
    """Return the paths in commands that look like programs, or that are among the `given` files."""
    programs = []
    for command in commands:
        parts = re.findall(r"[^\s=:;&|'\"]+", " ".join(command))  # a word may be a shell's script
        for word in (*command, *parts):
            path = Path(os.path.normpath(os.path.join(directory, word)))
            is_first_path = word == command[0] and "/" in word
            if is_first_path or path in given or path.suffix in _PROGRAM_SUFFIXES:
                programs.append(path)
    return programs
