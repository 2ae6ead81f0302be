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
from splitbrain.harness.systems.commands import ask_adapter, read_start_commands, read_upgraded_commands
from splitbrain.harness.systems.program import digest_files

_SHELL_VARIABLES = ("PWD", "OLDPWD", "_")
"""These have other values when the commands run."""
_DOCKER_RUN = 'docker run --rm --init --network host --user "$(id -u)" -v "$PWD:$PWD" -w "$PWD"'
_PORT_STEP = 10
"""Nodes have their own ports too, since many programs listen on all addresses."""
_SETTINGS = ("tuning", "mutant", "clock_base", "port", "operation_timeout_s", "status_timeout_s")


class Read(NamedTuple):
    """A call of a client's method. If it `drains`, it is repeated until it returns None."""

    method: str
    key: int | str
    drains: bool


class Reproducer:
    """Describes a cluster on loopback addresses, and writes its files to `directory`. Raises `UsageError`."""

    def __init__(self, system: System, names: Sequence[str], directory: Path) -> None:
        self._system = system
        self._directory = directory
        self._nodes = {
            name: NodeLocation(name, f"127.0.0.{number + 1}", system.port + number * _PORT_STEP, str(directory / name))
            for number, name in enumerate(names)
        }
        self._own = [pair for node in self._nodes.values() for pair in self._list_variables(node, are_local=False)]
        self.variables = [*select_from_shell(os.environ), *self._own]
        self.needed = {name for name, _ in self._own}
        """The variables that the reader has to set."""
        self.reads = False
        """Whether the commands end with a read."""

    def _list_variables(self, node: NodeLocation, are_local: bool) -> list[tuple[str, str]]:
        """Return the node's variables that only name its place in this cluster, or else the others."""
        places = (node.name, node.address, str(node.port), f"{node.address}:{node.port}", node.directory, node.data)
        variables = ask_adapter(self._system, "variables", node, [*self._nodes.values()])
        return [(name, str(value)) for name, value in variables.items() if (value in places) == are_local]

    def _create_variables(self, working_directory: Path) -> Variables:
        others = [(name, value) for name, value in self.variables if name not in _SHELL_VARIABLES]
        return Variables([*others, ("PWD", str(working_directory))])

    def write_commands(self, crashes: Sequence[Crash], read: Read | None) -> list[str]:
        """Return the commands; none if the adapter has none. With a `read`, or several processes, these are stopped."""
        reading = (self._ask_read_command(read) or self._write_client(read)) if read else []
        self.reads = bool(reading)
        starts = [(crash.node, *self._prepare_node(crash)) for crash in crashes]
        processes = [command for *_, commands in starts for command in commands]
        if len(processes) <= 1 and not reading:
            return [f"cd {starts[0][0]}", *starts[0][1], *processes] if processes else []
        lines = []
        for node, preparation, commands in starts:
            lines += [f"cd {node}", *preparation, *(f'{command} & pids="$pids $!"' for command in commands), "cd .."]
        return ["pids=", *lines, *(reading or ["sleep 30"]), "kill $pids"]

    def _prepare_node(self, crash: Crash) -> tuple[list[str], list[str]]:
        """Write the node's files. Return the commands that prepare its directory, and those that start it."""
        node = self._nodes[crash.node]
        nodes = [*self._nodes.values()]
        directory = Path(node.directory)
        variables = self._create_variables(directory)
        files = ask_adapter(self._system, "files", node, nodes)
        paths = {Path(os.path.normpath(directory / name)): text for name, text in files.items()}
        outside_data = {path: text for path, text in paths.items() if not path.is_relative_to(node.data)}
        # Only `data` is unpacked: anything else in a stored archive could replace the adapter's programs.
        preparation = [f"rm -rf data && tar -xzf {locate_archive(Path(), crash).name} data"]
        preparation += self._write_files(outside_data, directory, variables)

        def quote(word: str) -> str:
            return variables.replace(word, '"${}"', shlex.quote)

        prefix = [f"{name}={quote(value)}" for name, value in self._list_variables(node, are_local=True)]
        if image := (crash.is_upgraded and self._system.upgrade_image) or self._system.image:
            names = ask_adapter(self._system, "variables", node, nodes)
            prefix += [_DOCKER_RUN, *(f"-e {shlex.quote(name)}" for name in names), quote(image)]
        commands = (read_upgraded_commands if crash.is_upgraded else read_start_commands)(self._system, node, nodes)
        starts = [" ".join([*prefix, *map(quote, command)]) for command in commands.values() if command]
        self.needed |= variables.used - {"PWD"}
        return preparation, starts

    def _write_files(self, files: Mapping[Path, str], directory: Path, variables: Variables) -> list[str]:
        """Write the files below the directory. Return the commands that fill in the values of variables in them."""
        commands = []
        for path in filter(lambda path: path.is_relative_to(directory), files):
            text = variables.replace(files[path], "@{}@")
            path.parent.mkdir(parents=True, exist_ok=True)
            names = [name for name in sorted(variables.used) if f"@{name}@" in text]
            path.with_name(path.name + ".in" * bool(names)).write_text(text, encoding="utf-8")
            if names:
                script = "; ".join(f"s|@{name}@|${name}|g" for name in names)
                file = str(path.relative_to(directory))
                commands.append(f'sed "{script}" {shlex.quote(file + ".in")} > {shlex.quote(file)}')
        return commands

    def _ask_read_command(self, read: Read) -> list[str]:
        """Return the command of the adapter's optional method `read_command`. The stored key must be only a number."""
        if (
            not hasattr(self._system, "read_command")
            or read.method not in ("read", "scan")
            or not isinstance(read.key, int)
        ):
            return []
        variables = self._create_variables(self._directory)
        node = next(iter(self._nodes.values()))
        words = to_argv(ask_adapter(self._system, "read_command", node, read.key))
        command = " ".join(variables.replace(word, '"${}"', shlex.quote) for word in words)
        self.needed |= variables.used - {"PWD"}
        return [f"for attempt in $(seq 30); do sleep 1; {command} && break; done"]

    def _write_client(self, read: Read) -> list[str]:
        """Copy the adapter, and return the commands that read with its client; none if it cannot stand alone."""
        cls = type(self._system)
        bases = [base for base in cls.__mro__ if base not in System.__mro__]
        if cls.client is System.client or any(base.__module__.startswith("splitbrain.") for base in bases):
            return []
        # If source code has the value of one of the shell's variables, it is not from there.
        variables = Variables([*self._own, *(pair for pair in self.variables if is_secret(pair[0]))])
        source = Path(inspect.getfile(cls))
        sources = [Path(path) for path in digest_files([str(source)]) if path.endswith(".py")]
        files = {self._directory / "adapter" / path.relative_to(source.parent): path.read_text() for path in sources}
        commands = self._write_files(files, self._directory, variables)
        self.needed |= variables.used
        fields = ("name", "address", "port", "peer_port")
        script = Template(Path(__file__).with_name("read.py.in").read_text()).substitute(
            adapter=repr((source.name, cls.__name__)),
            settings=repr({name: getattr(self._system, name, None) for name in _SETTINGS}),
            nodes=repr([{field: getattr(node, field) for field in fields} for node in self._nodes.values()]),
            call=repr(tuple(read)),
        )
        (self._directory / "read.py").write_text(script, encoding="utf-8")
        return [*commands, "python3 read.py"]
