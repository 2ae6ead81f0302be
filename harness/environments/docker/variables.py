"""Tell the engine the variables of a container or of a command in it, which are added to the image's variables."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.harness.agent.variables import remove_proxies
from splitbrain.harness.nodes.variables import add_passed_variables


def override_variables(details: Mapping[str, Any], chosen: Mapping[str, str]) -> dict[str, str | None]:
    """Return the overrides with which a process loses its proxies, and gets the passed and the chosen variables.

    None removes a variable. `details` is the engine's description of the image, or of the container in which a
    command runs.
    """
    inherited = read_variables(details)
    wanted = remove_proxies(inherited)
    changed = {name: wanted.get(name) for name, value in inherited.items() if wanted.get(name) != value}
    return {**changed, **add_passed_variables(chosen)}


def read_variables(details: Mapping[str, Any]) -> dict[str, str]:
    """Return the variables in the engine's description of an image or a container."""
    entries = (entry.partition("=") for entry in details["Config"].get("Env") or ())
    return {name: value for name, has_value, value in entries if has_value}


def format_overrides(overrides: Mapping[str, str | None]) -> list[str]:
    """Return overrides as the engine takes them."""
    return [name if value is None else f"{name}={value}" for name, value in overrides.items()]
