"""Start the nodes of a reproducer from the adapter's image, as `PodEnvironment` does. See `support/containers.sh`."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.report.bug.images import Image, ImageVariables, describe_image, find_image
from splitbrain.harness.report.bug.launch import Draft, Launch, list_programs_in_data, read_commands
from splitbrain.harness.report.bug.saved_data import NodeData, Restart
from splitbrain.harness.run.environment import choose_layers
from splitbrain.harness.systems.description import NodeDescription

ENTRY = (". ./support/containers.sh", "enter_copy containers")


def launch_image(draft: Draft, restart: Restart) -> Launch:
    images = {name: find_named_image(draft, name, name) for name in _list_names(draft)}
    variables = ImageVariables()
    network = ["ignore_engine_proxies", f"create_network {draft.layout.subnet}"]
    nodes = {}
    for node in draft.layout.nodes:
        name = node.location.name
        data = restart.data.get(name)
        original = str(draft.system.image)
        variable = variables.add(images[find_upgrade_image(draft, data) or original], name)
        setup_variable = variables.add(images[original], name) if node.read_setup_commands() else variable
        network.append(format_holder(draft, node))
        nodes[name] = _format_node(draft, node, data, variable, setup_variable)

    preparation = [*variables.format_commands(draft.values.quote), *network]
    notes = [describe_engine(draft), *variables.list_notes()]
    return Launch(ENTRY, preparation, nodes, notes, read_prefixes=list_read_prefixes(draft))


def _list_names(draft: Draft) -> list[str]:
    return [name for name in (draft.system.image, draft.system.upgrade_image) if name]


def find_named_image(draft: Draft, key: str, name: str) -> Image:
    """Return the image that the run has recorded under this key. The engine can only add a better source."""
    try:
        return find_image(draft.image_ids.get(key), name)
    except (EnvironmentFailure, UsageError):
        return describe_image(draft.image_ids.get(key), name)


def _format_node(
    draft: Draft, node: NodeDescription, data: NodeData | None, image_variable: str, setup_variable: str
) -> list[str]:
    name = node.location.name
    options = ["--workdir", node.location.directory]
    for variable, value in node.read_variables().items():
        options += ["--env", f"{variable}={value}"]
    if needs_init(draft):
        options.append("--init")

    lines = []
    for program, *arguments in node.read_setup_commands():
        words = _quote_run(draft, [*options, "--entrypoint", program], setup_variable, arguments)
        lines.append(f"run_container {words}")

    commands = read_commands(node, data)
    containers = [name, *(f"{name}.{index}" for index in range(1, len(commands)))]
    for container, command in zip(containers, commands, strict=True):
        lines.append(f"create_container {_quote_run(draft, [container, *options], image_variable, command)}")
    if data is not None:
        lines.append(shlex.join(["restore_volume", ".", data.archive.name, *list_programs_in_data(node, commands)]))
    lines += [shlex.join(["start_container", container]) for container in containers]
    return lines


def _quote_run(draft: Draft, options: Sequence[str], image_variable: str, arguments: Sequence[str]) -> str:
    return f'{draft.quote(options)} "${image_variable}" {draft.quote(arguments)}'.rstrip()


def find_upgrade_image(draft: Draft, data: NodeData | None) -> str | None:
    return draft.system.upgrade_image if data is not None and data.is_upgraded else None


def needs_init(draft: Draft) -> bool:
    """Under a layer, a node was not process 1. That one ignores its own SIGABRT, and so exits with another status."""
    return bool(choose_layers(draft.test, draft.system))


def format_holder(draft: Draft, node: NodeDescription, options: Sequence[str] = ()) -> str:
    location = node.location
    return f"hold_address {draft.quote([location.name, location.address, location.directory, *options])}"


def format_prefix(draft: Draft, *arguments: str) -> list[str]:
    """Return the words that run a command through `support/exec.sh`."""
    return ["sh", str(draft.directory / "support" / "exec.sh"), *arguments]


def list_read_prefixes(draft: Draft) -> dict[str, list[str]]:
    return {node: format_prefix(draft, "--or-here", node) for node in draft.test.nodes}


def describe_engine(draft: Draft) -> str:
    return (
        "It needs Linux, Python 3, and a Docker Engine on the same machine that is not rootless. "
        f"The subnet {draft.layout.subnet} must be free, since the data may name the nodes' addresses."
    )
