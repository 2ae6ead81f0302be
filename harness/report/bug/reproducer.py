"""Write `reproduce.sh`, which starts a cluster on its saved data and looks for a symptom, and the files that it needs.

All commands and code come from the user's adapter and from `support`. The stored run supplies only the archives, the
nodes' addresses and the data in `failure.json`.
"""

from __future__ import annotations

import json
import shlex
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.agent.variables import BASIC_VARIABLES
from splitbrain.harness.report.bug.client import ClientWriter, ReportClient
from splitbrain.harness.report.bug.launch import Draft, Launcher, launch_processes, locate_files
from splitbrain.harness.report.bug.launch_compose import launch_compose
from splitbrain.harness.report.bug.launch_image import launch_image
from splitbrain.harness.report.bug.saved_data import Restart
from splitbrain.harness.report.bug.support.check import Symptom
from splitbrain.harness.report.bug.support.clients import is_proxy_variable
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.description import NodeDescription

SCRIPT = "reproduce.sh"
_SUPPORT = Path(__file__).with_name("support")

_HEADER = """\
#!/bin/sh
# Start the nodes on their saved data, look for the failure that README.md describes, and stop the nodes.
# The exit status is 1 if the failure shows, 0 if it does not, and 2 if the attempt was inconclusive.
cd "$(dirname "$0")" || exit 2
"""
_CONTAINER_SUPPORT = ("containers.sh", "compose.sh", "engine_settings.py", "exec.sh", "subnet.py")


class Script(NamedTuple):
    """The `commands` of the script, and sentences on what they need."""

    commands: Sequence[str]
    notes: Sequence[str]


def _choose_launcher(system: System) -> Launcher:
    if system.list_fixed_nodes():
        return launch_compose
    return launch_image if system.image else launch_processes


def write_reproducer(draft: Draft, restart: Restart, symptom: Symptom) -> Script:
    """Write the script and its files, in place of any earlier ones.

    Raises `NoScriptError`, OSError, and `UsageError` for an error in the adapter.
    """
    launch = _choose_launcher(draft.system)(draft, restart)
    writer = ClientWriter(draft, launch)
    client = writer.write(symptom.calls, draft.test.client_command, needs_updates=bool(symptom.silent))
    if not symptom.is_fatal:
        symptom = symptom._replace(doubt=symptom.doubt or launch.doubt or client.doubt)
    if client.settings["kind"] == "command":
        symptom = symptom._replace(error=None)  # it does not use the words of the test's client
    if symptom.silent and client.calls != symptom.calls:
        symptom = symptom._replace(doubt=symptom.doubt or "this script cannot try an update")

    body = [*client.preparation, *_write_failure(draft, symptom, client)]
    for node in draft.layout.nodes:
        body += _write_files(draft, node)
    body += launch.preparation
    for name, start in launch.nodes.items():
        clients = [f"ask_with {draft.quote(words)}" for words in client.commands.get(name, ())]
        commands = [shlex.join(["select_node", name]), *clients, *start]
        body += ["(", *(f"    {command}" for command in commands), ") &"]

    needed_proxies = sorted(filter(is_proxy_variable, draft.values.needed))
    lines = ["set -e", ". ./support/cluster.sh", shlex.join(["ignore_proxies", *needed_proxies]), *launch.entry]
    if draft.layout.subnet is None:
        lines.append(shlex.join(["pass_variables", *BASIC_VARIABLES, *draft.values.export_node_variables()]))
    lines += [*draft.values.format_preamble(), *body, "python3 -m support.check"]
    script = draft.directory / SCRIPT
    script.write_text(_HEADER + "".join(f"{line}\n" for line in lines), encoding="utf-8")
    script.chmod(0o755)
    unused = _CONTAINER_SUPPORT if draft.layout.subnet is None else ()
    ignored = shutil.ignore_patterns("__pycache__", *unused)
    shutil.copytree(_SUPPORT, draft.directory / _SUPPORT.name, ignore=ignored, dirs_exist_ok=True)
    return Script(lines, [*launch.notes, *client.notes])


def _write_failure(draft: Draft, symptom: Symptom, client: ReportClient) -> list[str]:
    """Write the input of `support.check`, and return the commands that complete it."""
    encoded = symptom._asdict()
    encoded["calls"] = [call._asdict() for call in client.calls]
    encoded["expectation"] = symptom.expectation and symptom.expectation._asdict()
    encoded["control"] = symptom.control and symptom.control._asdict()
    fields = ("name", "address", "port", "peer_port", "python", "member", "joins")
    failure = {
        "symptom": _hide_strings(draft, encoded),
        "nodes": [{field: getattr(node.location, field) for field in fields} for node in draft.layout.nodes],
        "logs": list(dict.fromkeys([*draft.system.logs, "node.log"])),
        "setup_limit_s": draft.test.timeouts.startup_timeout,
    }
    (draft.directory / "failure.json").write_text(_format_json(failure), encoding="utf-8")
    return draft.values.write_file(draft.directory / "client.json", _format_json(client.settings), is_source=True)


def _hide_strings(draft: Draft, value: object) -> object:
    if isinstance(value, str):
        return draft.values.hide(value)
    if isinstance(value, Mapping):
        return {key: _hide_strings(draft, item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return [_hide_strings(draft, item) for item in value]
    return value


def _write_files(draft: Draft, node: NodeDescription) -> list[str]:
    """Write the node's files, and return the commands that complete them."""
    commands = []
    for path, text in locate_files(node).items():
        if path.is_relative_to(node.location.directory):
            copy = draft.directory / node.location.name / path.relative_to(node.location.directory)
            commands += draft.values.write_file(copy, text, is_for_container=draft.layout.subnet is not None)
    return commands


def _format_json(value: object) -> str:
    return json.dumps(value, indent=1, default=repr) + "\n"
