"""Gather the values that a system's nodes get and that may be secret, from the shell and from the adapter."""

from __future__ import annotations

import inspect
import os
import re
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, Protocol, runtime_checkable

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import to_argv
from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.matching import Value
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.commands import ask_adapter
from splitbrain.harness.systems.description import NodeDescription, describe_nodes
from splitbrain.harness.systems.run_state import get_run_state
from splitbrain.harness.systems.support import find_fixed_nodes


class _Sources(NamedTuple):
    """What an adapter gives its nodes, and the command of its client processes."""

    variables: Sequence[tuple[str, str]]
    commands: Sequence[Sequence[str]]
    files: Sequence[tuple[str, str]]
    client: str | None


@runtime_checkable
class HasDeployedValues(Protocol):
    """An adapter whose nodes also get values from the files of a deployment. This is not a public interface."""

    def _add_deployed_values(self, inventory: Inventory) -> None: ...


def gather_run_values(system: System, names: Sequence[str], run: Path, client: str | None = None) -> Inventory:
    """Return the values that the nodes of a run have got so far, and those of the command `client`.

    The adapter is not asked again, because it might then write to the directories of the run's nodes.
    """
    answers = get_run_state(system).answers
    sources = _Sources(sorted(answers.variables), sorted(answers.commands), sorted(answers.files), client)
    return _gather(system, sources, names, places=[str(run / name) for name in names])


def gather_values(system: System, nodes: Sequence[NodeDescription], client: str | None = None) -> Inventory:
    """Return the values that these nodes would get. Raises `UsageError` if the adapter cannot list their variables."""
    variables = [(name, str(value)) for node in nodes for name, value in node.read_variables().items()]
    commands = [command for node in nodes for command in _list_commands(system, node)]
    files: list[tuple[str, str]] = []
    for node in nodes:
        with suppress(UsageError):
            files += node.read_files().items()
    names = [node.location.name for node in nodes]
    places = [place for node in nodes for place in (node.location.directory, node.location.address)]
    return _gather(system, _Sources(variables, commands, files, client), names, places)


def gather_imaginary_values(adapter: type[System]) -> list[Value]:
    """Return the values that the nodes of an imaginary cluster would get; none if the adapter refuses that cluster."""
    names = find_fixed_nodes(adapter, None) or ("n1", "n2", "n3")
    with tempfile.TemporaryDirectory(prefix="splitbrain-") as root, suppress(UsageError):
        system = adapter(mutant=None, clock_base="monotonic", tuning={})
        return gather_values(system, describe_nodes(system, names, root)).values
    return []


def _gather(system: System, sources: _Sources, names: Sequence[str], places: Sequence[str]) -> Inventory:
    """Return the values of the sources, the shell, the deployment and the settings. `names` are those of the nodes."""
    commands = list(filter(None, sources.commands))
    programs = [os.path.basename(command[0]) for command in commands]
    product_words = re.findall("[A-Za-z]+", " ".join([system.name, system.image or "", *system.packages]))
    inventory = Inventory()
    inventory.add_public_words([*programs, *names, *product_words])

    inventory.add_variables(sorted(os.environ.items()))
    if isinstance(system, HasDeployedValues):
        system._add_deployed_values(inventory)
    inventory.add_options(sources.client, ",".join(f"{name}={value}" for name, value in system.tuning.items()))
    for name, value in sources.variables:
        _add_variable(inventory, name, value, places)
    for command in commands:
        inventory.add_command(command)
    for name, text in dict.fromkeys(sources.files):
        inventory.add_file(name, text)

    # The adapter's code may have a password that only its client uses.
    with suppress(OSError, TypeError):  # not every class has a file
        source = Path(inspect.getfile(type(system)))
        inventory.add_file(source.name, source.read_text(encoding="utf-8", errors="replace"))
    return inventory


def _add_variable(inventory: Inventory, name: str, value: str, places: Sequence[str]) -> None:
    # A path or a list of peers is no secret, even if it looks random or has a name such as `TLS_KEY`.
    if any(place in value for place in places):
        inventory.add_text(value, prefix=f"{name}_")
    else:
        inventory.add_setting(name, value)


def _list_commands(system: System, node: NodeDescription) -> list[list[str]]:
    """Return the commands that the adapter has for the node. The reproducer reports a missing one."""
    commands = []
    with suppress(UsageError):
        commands += node.read_setup_commands()
    with suppress(UsageError):
        commands += node.read_start_commands().values()
        commands += node.read_upgraded_commands().values()
    with suppress(UsageError, TypeError):
        commands.append(to_argv(ask_adapter(system, "read_command", node.location, 0)))
    return commands
