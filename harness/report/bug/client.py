"""Choose how the reproducer asks the nodes, and copy the user's client into the report if that is needed."""

from __future__ import annotations

import inspect
import os
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.clients.base import ClientCommand
from splitbrain.harness.nodes.location import to_argv
from splitbrain.harness.nodes.timeouts import Timeouts
from splitbrain.harness.report.bug.launch import SOURCE_SUFFIXES, Draft, Launch
from splitbrain.harness.report.bug.support.clients import ANY_KEY, Call
from splitbrain.harness.systems.commands import ask_adapter
from splitbrain.harness.systems.program import digest_files
from splitbrain.harness.systems.start_hook import has_start_hook
from splitbrain.harness.systems.support import extends_built_in

_FOLDER = "adapter"
_ATTRIBUTES = (
    *("name", "tuning", "mutant", "clock_base", "port", "workload_calls"),
    *(f"{name}_s" for name in Timeouts._fields),
)
"""What the harness sets on an adapter, and so has to be restored without it."""


class ReportClient(NamedTuple):
    """The client with which a report asks the nodes.

    `settings` are for `support.clients.create_clients`, and `calls` are the calls that this client can make.

    `commands` has each node's calls of `ask_with`. The shell commands in `preparation` complete the copied files.
    A `doubt` says why the nodes may answer differently than in the test.
    """

    settings: Mapping[str, object]
    calls: Sequence[Call]
    commands: Mapping[str, Sequence[Sequence[str]]] = {}
    preparation: Sequence[str] = ()
    notes: Sequence[str] = ()
    doubt: str | None = None


class ClientWriter:
    """A writer of a report's client. Methods raise OSError, and `UsageError` for an error in the adapter."""

    def __init__(self, draft: Draft, launch: Launch) -> None:
        self._system = draft.system
        self._nodes = draft.layout.nodes
        self._values = draft.values
        self._folder = draft.directory / _FOLDER
        self._launch = launch

    def write(self, calls: Sequence[Call], program: ClientCommand | None, needs_updates: bool) -> ReportClient:
        """Return the best client for the calls. Unless it `needs_updates`, one that only reads is as good."""
        client = self._choose_client(calls, program, needs_updates)
        return self._add_start_hook(client) if has_start_hook(self._system) else client

    def _add_start_hook(self, client: ReportClient) -> ReportClient:
        """Return the client with a copy of the adapter, through which the script calls `after_start`."""
        if extends_built_in(type(self._system)):
            note = "The test called the adapter's `after_start` after each start of a node. The script cannot do that."
            return client._replace(notes=[*client.notes, note], doubt="this script cannot call `after_start`")
        settings = {**client.settings, "calls_after_start": True}
        preparation = [*client.preparation]
        if client.settings["kind"] != "adapter":
            source_settings, commands = self._copy_adapter_source()
            settings |= source_settings
            preparation += commands
        note = f"Like the test, the script calls `after_start` in `{_FOLDER}/{settings['file']}` for each node."
        return client._replace(settings=settings, preparation=preparation, notes=[*client.notes, note])

    def _choose_client(self, calls: Sequence[Call], program: ClientCommand | None, needs_updates: bool) -> ReportClient:
        reads = [call for call in calls if call.form != "update"]
        command = self._ask_read_commands(reads, program) if reads else None
        is_plain_read = calls[0].method in ("read", "scan") and (len(reads) == len(calls) or not needs_updates)
        if command and is_plain_read:
            return command  # maintainers trust their own client most
        copy = self._copy_program(program, calls) if program else self._copy_adapter(calls)
        return copy or command or ReportClient({"kind": "none"}, calls)

    def _ask_read_commands(self, reads: Sequence[Call], program: ClientCommand | None) -> ReportClient | None:
        # A key comes from a stored run, which is not trusted. So only a number may become part of a command.
        if not all(isinstance(read.register, int) for read in reads):
            return None
        # A built-in command knows only where the built-in client stores a key.
        has_own_client = program is not None or self._is_own("client") or self._is_own("open_client")
        if has_own_client and not self._is_own("read_command"):
            return None

        commands = defaultdict[str, list[Sequence[str]]](list)
        for node, read in product(self._nodes, reads):
            command = ask_adapter(self._system, "read_command", node.location, read.register)
            if command is None:
                return None
            prefix = self._launch.read_prefixes.get(node.location.name, ())
            commands[node.location.name].append([str(read.register), *prefix, *to_argv(command)])
        return ReportClient({"kind": "command"}, reads, commands)

    def _is_own(self, method: str) -> bool:
        return not getattr(self._system, method).__module__.startswith("splitbrain.")

    def _copy_program(self, program: ClientCommand, calls: Sequence[Call]) -> ReportClient:
        preparation = [f"mkdir -p {_FOLDER}"]  # the program starts there
        if program.service is not None:
            commands = self._ask_all_with([*self._launch.service_prefix, *program.words])
            return ReportClient({"kind": "program"}, calls, commands, preparation)

        words = []
        notes = []
        for word in program.words:
            path = Path(os.path.abspath(os.path.join(program.directory or "", word)))
            if not os.path.isfile(path):
                words.append(word)
            elif path.suffix in SOURCE_SUFFIXES:
                preparation += self._copy_files(_list_modules(path), path.parent)
                if os.access(path, os.X_OK):
                    preparation.append(f"chmod +x {self._values.quote(str(self._folder / path.name))}")
                words.append(f"./{path.name}")
            else:  # it may be a key or a binary
                words.append(str(path))
                notes.append(f"The client needs `{path.name}`, which is not included. Put its path after `ask_with`.")
        return ReportClient({"kind": "program"}, calls, self._ask_all_with(words), preparation, notes)

    def _ask_all_with(self, words: Sequence[str]) -> dict[str, list[list[str]]]:
        return {node.location.name: [[ANY_KEY, *words]] for node in self._nodes}

    def _copy_adapter(self, calls: Sequence[Call]) -> ReportClient | None:
        """Copy the adapter, unless it builds on a built-in one, which the reader does not have."""
        if extends_built_in(type(self._system)) or not self._is_own("client"):
            return None
        settings, preparation = self._copy_adapter_source()
        return ReportClient({"kind": "adapter", **settings}, calls, preparation=preparation)

    def _copy_adapter_source(self) -> tuple[dict[str, object], list[str]]:
        """Return the settings with which the script loads the copy, and the shell commands that complete it."""
        cls = type(self._system)
        source = Path(inspect.getfile(cls))
        preparation = self._copy_files([*_list_modules(source), *self._list_node_files(source.parent)], source.parent)
        attributes = {name: getattr(self._system, name, None) for name in _ATTRIBUTES}
        return {"file": source.name, "class": cls.__name__, "attributes": attributes}, preparation

    def _list_node_files(self, directory: Path) -> list[Path]:
        """Return the files beside the adapter that a node gets as they are. It may read them when it is imported."""
        contents = {text.encode(errors="replace") for text in self._nodes[0].read_files().values() if text}
        sizes = set(map(len, contents))
        files = []
        for path in sorted(directory.iterdir()):
            with suppress(OSError):
                if path.is_file() and path.stat().st_size in sizes and path.read_bytes() in contents:
                    files.append(path)
        return files

    def _copy_files(self, paths: Iterable[Path], root: Path) -> list[str]:
        commands = []
        for path in dict.fromkeys(paths):
            text = path.read_text(encoding="utf-8", errors="replace")
            is_source = path.suffix in SOURCE_SUFFIXES
            commands += self._values.write_file(self._folder / path.relative_to(root), text, is_source=is_source)
        return commands


def _list_modules(source: Path) -> list[Path]:
    """Return the file, and the Python modules beside it that it imports."""
    imported = [Path(path) for path in sorted(digest_files([str(source)])) if path.endswith(".py")]
    return [source, *imported]
