"""Write the files and the shell commands that start a system on the data of its crashes, and then read from it.

All commands and code come from the user's adapter. The stored run supplies only the archives and the key to read.
"""

from __future__ import annotations

import inspect
import os
import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from string import Template
from typing import NamedTuple

from splitbrain.harness.environments.crash_recorder import Crash
from splitbrain.harness.nodes.location import NodeLocation, to_argv
from splitbrain.harness.safety.variables import Variables, is_secret, select_from_shell
from splitbrain.harness.stored_runs.crash_files import locate_archive
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.commands import ask_adapter
from splitbrain.harness.systems.description import NodeDescription, describe_nodes
from splitbrain.harness.systems.program import digest_files

_SHELL_VARIABLES = ("PWD", "OLDPWD", "_")
"""These have other values when the commands run."""
_DOCKER_RUN = 'docker run --rm --init --network host --user "$(id -u)" -v "$PWD:$PWD" -w "$PWD"'
_SETTINGS = ("tuning", "mutant", "clock_base", "port", "operation_timeout_s", "status_timeout_s")
"""The attributes of the adapter that `read.py` restores."""


class Read(NamedTuple):
    """A call of a client's method. `drains` says that the call is repeated until it returns None."""

    method: str
    key: int | str
    drains: bool


class _NodeStart(NamedTuple):
    """The shell commands that prepare a node's directory, and the command of each of its processes."""

    node: str
    preparation: list[str]
    processes: list[str]


class Reproducer:
    """Describes a cluster on loopback addresses, and writes its files to `directory`. Raises `UsageError`.

    The values of variables may be secret, so the files and the commands refer to them by name.
    """

    def __init__(self, system: System, names: Sequence[str], directory: Path) -> None:
        self._system = system
        self._directory = directory
        nodes = describe_nodes(system, names, directory, addresses="loopback")
        self._nodes = {node.location.name: node for node in nodes}

        self._adapter_variables = [
            (name, str(value))
            for node in nodes
            for name, value in node.read_variables().items()
            if not _is_place(value, node.location)
        ]
        self.variables = [*select_from_shell(os.environ), *self._adapter_variables]
        self.needed = {name for name, _ in self._adapter_variables}
        """The variables that the reader has to set."""
        self.reads = False
        """Whether the commands end with a read."""

    def write_commands(self, crashes: Sequence[Crash], read: Read | None) -> list[str]:
        """Write the files, and return the shell commands; none if the adapter has none.

        A single process without a read runs in the foreground. Otherwise, all run in the background and are stopped.
        """
        reading: list[str] = []
        if read:
            reading = self._ask_read_command(read) or self._write_client(read)
        self.reads = bool(reading)

        starts = [self._prepare_node(crash) for crash in crashes]
        processes = [command for start in starts for command in start.processes]
        if reading or len(processes) > 1:
            return _run_in_background(starts, meanwhile=reading or ["sleep 30"])
        if not processes:
            return []
        return [f"cd {starts[0].node}", *starts[0].preparation, *processes]

    def _create_variables(self, working_directory: Path) -> Variables:
        """Return the variables that a command can use in this directory."""
        stable = [(name, value) for name, value in self.variables if name not in _SHELL_VARIABLES]
        return Variables([*stable, ("PWD", str(working_directory))])

    def _prepare_node(self, crash: Crash) -> _NodeStart:
        """Write the node's files, and return the commands that start it on the data of the crash."""
        node = self._nodes[crash.node]
        directory = Path(node.location.directory)
        variables = self._create_variables(directory)

        files = {Path(os.path.normpath(directory / name)): text for name, text in node.read_files().items()}
        outside_data = {path: text for path, text in files.items() if not path.is_relative_to(node.location.data)}
        archive = locate_archive(Path(), crash).name
        # Only `data` is unpacked: anything else in a stored archive could replace the adapter's programs.
        preparation = [f"rm -rf data && tar -xzf {archive} data"]
        preparation += _write_files(outside_data, directory, variables)

        prefix = self._format_prefix(node, crash.is_upgraded, variables)
        commands = node.read_upgraded_commands() if crash.is_upgraded else node.read_start_commands()
        processes = []
        for command in filter(None, commands.values()):
            words = [_quote(word, variables) for word in command]
            processes.append(" ".join([*prefix, *words]))

        self.needed |= variables.used - {"PWD"}
        return _NodeStart(crash.node, preparation, processes)

    def _format_prefix(self, node: NodeDescription, is_upgraded: bool, variables: Variables) -> list[str]:
        """Return what precedes the node's commands: the variables with its place, and `docker run` for an image."""
        prefix = [
            f"{name}={_quote(str(value), variables)}"
            for name, value in node.read_variables().items()
            if _is_place(value, node.location)
        ]
        image = self._system.image
        if is_upgraded and self._system.upgrade_image:
            image = self._system.upgrade_image
        if image:
            options = [f"-e {shlex.quote(name)}" for name in node.read_variables()]
            prefix += [_DOCKER_RUN, *options, _quote(image, variables)]
        return prefix

    def _ask_read_command(self, read: Read) -> list[str]:
        """Return the commands that read with the adapter's `read_command`; none if that is not possible."""
        # The key comes from a stored run, which is not trusted. So only a number may become part of a command.
        if read.method not in ("read", "scan") or not isinstance(read.key, int):
            return []
        first = next(iter(self._nodes.values()))
        answer = ask_adapter(self._system, "read_command", first.location, read.key)
        if answer is None:
            return []

        variables = self._create_variables(self._directory)
        command = " ".join(_quote(word, variables) for word in to_argv(answer))
        self.needed |= variables.used - {"PWD"}
        return [f"for attempt in $(seq 30); do sleep 1; {command} && break; done"]

    def _write_client(self, read: Read) -> list[str]:
        """Copy the adapter, and return the commands that read with its client; none if it cannot stand alone."""
        cls = type(self._system)
        bases = [base for base in cls.__mro__ if base not in System.__mro__]
        needs_splitbrain = any(base.__module__.startswith("splitbrain.") for base in bases)
        if cls.client is System.client or needs_splitbrain:
            return []

        # Source code has the value of a shell's variable only by coincidence, so only secret ones are replaced.
        secrets = [(name, value) for name, value in self.variables if is_secret(name)]
        variables = Variables([*self._adapter_variables, *secrets])
        source = Path(inspect.getfile(cls))
        modules = [Path(path) for path in digest_files([str(source)]) if path.endswith(".py")]
        files = {self._directory / "adapter" / path.relative_to(source.parent): path.read_text() for path in modules}
        commands = _write_files(files, self._directory, variables)
        self.needed |= variables.used

        self._write_read_script(source, read)
        return [*commands, "python3 read.py"]

    def _write_read_script(self, source: Path, read: Read) -> None:
        """Write `read.py`, which loads the copy of the adapter's file and calls its client."""
        template = Template(Path(__file__).with_name("read.py.in").read_text())
        settings = {name: getattr(self._system, name, None) for name in _SETTINGS}
        fields = ("name", "address", "port", "peer_port")
        nodes = [{field: getattr(node.location, field) for field in fields} for node in self._nodes.values()]
        script = template.substitute(
            adapter=repr((source.name, type(self._system).__name__)),
            settings=repr(settings),
            nodes=repr(nodes),
            call=repr(tuple(read)),
        )
        (self._directory / "read.py").write_text(script, encoding="utf-8")


def _is_place(value: object, node: NodeLocation) -> bool:
    """Return whether a variable's value only says where the node is in this cluster, and so cannot be a secret."""
    return value in (node.name, node.address, str(node.port), f"{node.address}:{node.port}", node.directory, node.data)


def _quote(word: str, variables: Variables) -> str:
    """Return the word for a shell, with `"$NAME"` in place of each variable's value."""
    return variables.replace(word, '"${}"', shlex.quote)


def _run_in_background(starts: Sequence[_NodeStart], meanwhile: Sequence[str]) -> list[str]:
    """Return the commands that start the nodes, run some other commands, and stop the nodes."""
    lines = ["pids="]
    for start in starts:
        lines += [f"cd {start.node}", *start.preparation]
        lines += [f'{command} & pids="$pids $!"' for command in start.processes]
        lines.append("cd ..")
    return [*lines, *meanwhile, "kill $pids"]


def _write_files(files: Mapping[Path, str], directory: Path, variables: Variables) -> list[str]:
    """Write those files that are below the directory, and return the commands that complete them.

    A file with the value of a variable is written as the template `FILE.in`, with `@NAME@` in place of the value.
    """
    commands = []
    for path, original in files.items():
        if not path.is_relative_to(directory):
            continue
        text = variables.replace(original, "@{}@")
        path.parent.mkdir(parents=True, exist_ok=True)
        names = [name for name in sorted(variables.used) if f"@{name}@" in text]
        if not names:
            path.write_text(text, encoding="utf-8")
            continue

        path.with_name(f"{path.name}.in").write_text(text, encoding="utf-8")
        script = "; ".join(f"s|@{name}@|${name}|g" for name in names)
        file = str(path.relative_to(directory))
        commands.append(f'sed "{script}" {shlex.quote(file + ".in")} > {shlex.quote(file)}')
    return commands
