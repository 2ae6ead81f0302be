"""Write `reproduce.sh`, which starts a cluster on its saved data and looks for a symptom, and the files that it needs.

All commands and code come from the user's adapter and from `support`. The stored run supplies only the archives, the
nodes' addresses and the data in `failure.json`.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from splitbrain.harness.definition.test import Test
from splitbrain.harness.report.bug.client import SOURCE_SUFFIXES, ClientWriter, ReportClient
from splitbrain.harness.report.bug.layout import Layout
from splitbrain.harness.report.bug.saved_data import NodeData, Restart
from splitbrain.harness.report.bug.support.check import Symptom
from splitbrain.harness.report.bug.values import Values
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.description import NodeDescription
from splitbrain.harness.systems.support import declares

SCRIPT = "reproduce.sh"
_SUPPORT = Path(__file__).with_name("support")

_HEADER = """\
#!/bin/sh
# Start the nodes on their saved data, look for the failure that README.md describes, and stop the nodes.
# The exit status is 1 if the failure shows, 0 if it does not, and 2 if the attempt was inconclusive.
cd "$(dirname "$0")" || exit 2
"""
_DOCKER_RUN = (
    'docker run --rm --init --label "reproduce=$REPORT" --network host --user "$(id -u)" -v "$PWD:$PWD" -w "$PWD"'
)
_PROGRAM_SUFFIXES = (*SOURCE_SUFFIXES, ".jar", ".so")


class Reproducer:
    """Writes to `directory`. Methods raise OSError, and `UsageError` for an error in the adapter."""

    def __init__(self, test: Test, system: System, layout: Layout, values: Values, directory: Path) -> None:
        self._test = test
        self._system = system
        self._layout = layout
        self._values = values
        self._directory = directory

    def has_commands(self) -> bool:
        """Return whether the adapter starts its nodes, and not systemd or a deployment of the user's."""
        system = self._system
        return not system.list_fixed_nodes() and any(
            declares(type(system), name) for name in ("command", "role_commands")
        )

    def write(self, restart: Restart, symptom: Symptom) -> list[str]:
        """Write the script and its files, in place of any earlier ones, and return the script's commands."""
        writer = ClientWriter(self._system, self._layout.nodes, self._values, self._directory)
        client = writer.write(symptom.calls, self._test.client_command, needs_updates=bool(symptom.silent))
        if symptom.silent and client.calls != symptom.calls:
            symptom = symptom._replace(doubt=symptom.doubt or "this script cannot try an update")

        body = [*client.preparation, *self._write_failure(symptom, client), *self._format_network()]
        for node in self._layout.nodes:
            name = node.location.name
            commands = self._format_node(node, restart.data.get(name), client.commands.get(name, ()))
            body += ["(", *(f"    {command}" for command in commands), ") &"]

        lines = ["set -e", ". ./support/cluster.sh", *self._format_guard(), self._format_entry()]
        lines += [*self._values.format_preamble(), *body, "python3 -m support.check"]
        script = self._directory / SCRIPT
        script.write_text(_HEADER + "".join(f"{line}\n" for line in lines), encoding="utf-8")
        script.chmod(0o755)
        ignored = shutil.ignore_patterns("__pycache__")
        shutil.copytree(_SUPPORT, self._directory / _SUPPORT.name, ignore=ignored, dirs_exist_ok=True)
        return lines

    def _write_failure(self, symptom: Symptom, client: ReportClient) -> list[str]:
        """Write the input of `support.check`, and return the commands that complete it."""
        encoded = symptom._asdict()
        encoded["calls"] = [call._asdict() for call in client.calls]
        encoded["expectation"] = symptom.expectation and symptom.expectation._asdict()
        encoded["control"] = symptom.control and symptom.control._asdict()
        fields = ("name", "address", "port", "peer_port", "python", "member", "joins")
        failure = {
            "symptom": self._hide_strings(encoded),
            "nodes": [{field: getattr(node.location, field) for field in fields} for node in self._layout.nodes],
            "logs": list(dict.fromkeys([*self._system.logs, "node.log"])),
            "setup_limit_s": self._test.timeouts.startup_timeout,
        }
        (self._directory / "failure.json").write_text(_format_json(failure), encoding="utf-8")
        return self._values.write_file(self._directory / "client.json", _format_json(client.settings), is_source=True)

    def _hide_strings(self, value: object) -> object:
        if isinstance(value, str):
            return self._values.hide(value)
        if isinstance(value, Mapping):
            return {key: self._hide_strings(item) for key, item in value.items()}
        if isinstance(value, list | tuple):
            return [self._hide_strings(item) for item in value]
        return value

    def _format_guard(self) -> list[str]:
        """Return what keeps set-up commands for another machine, which may install or delete anything, off this one."""
        place = self._layout.foreign_place
        if place is None or self._system.image or not any(node.read_setup_commands() for node in self._layout.nodes):
            return []
        advice = f"the set-up commands are meant for {place}; read them, and set RUN_HERE=1 on a machine like that"
        return [f'[ -n "${{RUN_HERE:-}}" ] || give_up {shlex.quote(advice)}']

    def _format_entry(self) -> str:
        if self._system.image:
            return "enter_copy containers"
        return "enter_copy isolated" if self._layout.client_address else "enter_copy"

    def _format_network(self) -> list[str]:
        locations = [node.location for node in self._layout.nodes]
        if self._layout.client_address is None:
            return [f"require_free {location.address} {location.port}" for location in locations]
        hosts = [f"{location.name}={location.address}" for location in locations]
        return [shlex.join(["connect", self._layout.client_address, *hosts])]

    def _format_node(self, node: NodeDescription, data: NodeData | None, clients: Sequence[Sequence[str]]) -> list[str]:
        """Write the node's files, and return the commands that set it up, replace its data and start it."""
        directory = Path(node.location.directory)
        lines = [shlex.join(["select_node", node.location.name])]
        files = {Path(os.path.normpath(directory / name)): text for name, text in node.read_files().items()}
        for path, text in files.items():
            if path.is_relative_to(directory):
                lines += self._values.write_file(path, text)
        lines += [f"ask_with {self._quote(client)}" for client in clients]
        lines += [f"run {self._format_command(node, command)}" for command in node.read_setup_commands()]

        is_upgraded = data is not None and data.is_upgraded
        commands = node.read_upgraded_commands() if is_upgraded else node.read_start_commands()
        if data is not None:
            programs = _list_programs_in_data(node, list(commands.values()), files)
            lines.append(shlex.join(["restore", data.archive.name, *programs]))
        lines += [f"start {self._format_command(node, command, is_upgraded)}" for command in commands.values()]
        return lines

    def _format_command(self, node: NodeDescription, command: Sequence[str], is_upgraded: bool = False) -> str:
        """Return the command with the node's variables, and in a container if the adapter has an image."""
        words = []
        if variables := self._values.format_variables(node):
            words += ["env", *variables]
        image = self._system.image
        if is_upgraded and self._system.upgrade_image:
            image = self._system.upgrade_image
        if image:
            options = [f"-e {shlex.quote(name)}" for name in node.read_variables()]
            words += [_DOCKER_RUN, *options, self._values.quote(image)]
        return " ".join([*words, self._quote(command)])

    def _quote(self, command: Sequence[str]) -> str:
        return " ".join(map(self._values.quote, command))


def _format_json(value: object) -> str:
    return json.dumps(value, indent=1, default=repr) + "\n"


def _list_programs_in_data(
    node: NodeDescription, commands: Sequence[Sequence[str]], files: Mapping[Path, str]
) -> list[str]:
    """Return the files in the node's data that its commands may execute. They must not come from a stored archive."""
    data = Path(node.location.data)
    programs = [path for path in files if path.suffix in _PROGRAM_SUFFIXES]
    for command in commands:
        parts = re.findall(r"[^\s=:;&|'\"]+", " ".join(command))  # a word may be a shell's script
        for word in (*command, *parts):
            path = Path(os.path.normpath(os.path.join(node.location.directory, word)))
            if word == command[0] or path in files or path.suffix in _PROGRAM_SUFFIXES:
                programs.append(path)
    return sorted({str(path.relative_to(data)) for path in programs if data in path.parents})
