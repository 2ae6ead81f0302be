"""Read the ports that the images of services `EXPOSE`, without building or pulling anything."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from splitbrain.harness.compose.guess.ports import parse_exposed
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.running import calls
from splitbrain.harness.environments.docker import engine
from splitbrain.harness.errors import EnvironmentFailure


@dataclass
class _Stage:
    """A stage of a Dockerfile, with what it inherits from earlier stages. It is ultimately based on `image`."""

    image: str
    exposed: list[str] = field(default_factory=list)
    variables: dict[str, str] = field(default_factory=dict)


def find_exposed(services: Mapping[str, Model], names: Sequence[str]) -> dict[str, list[int]]:
    """Return the TCP ports of each service, as far as its Dockerfile and the engine's images show them."""
    builds = {service["image"]: service["build"] for service in services.values() if {"image", "build"} <= {*service}}
    has_engine = engine.why_unavailable() is None
    ports = {}
    for name in names:
        image = services[name].get("image", "")
        build = services[name].get("build") or builds.get(image)
        stage = _read_build(build) if build else None
        if stage is None:
            stage = _Stage(image)
        inherited = _ask_engine(stage.image) if has_engine and stage.image else []
        ports[name] = parse_exposed([*stage.exposed, *inherited])
    return ports


def _ask_engine(image: str) -> list[str]:
    inspect = partial(calls.inspect_image, image=image)
    try:
        details = asyncio.run(engine.DockerEngine().call("look at an image", inspect))
    except EnvironmentFailure:  # it has not been pulled yet
        return []
    return list(details["Config"].get("ExposedPorts") or ())


def _read_build(build: Model) -> _Stage | None:
    """Return the stage that is built; None if it cannot be read, which `try` will explain."""
    file = Path(build["context"], build.get("dockerfile", "Dockerfile"))
    given = {name: value for name, value in build.get("args", {}).items() if value is not None}
    try:
        text = build.get("dockerfile_inline") or file.read_text(encoding="utf-8-sig", errors="replace")
        stages = _read_stages(text, given)
    except (OSError, ValueError, ImportError):
        return None
    return stages.get(build.get("target", "").lower())


def _read_stages(text: str, given: Mapping[str, str]) -> dict[str, _Stage]:
    """Return the stages by their names. The last one also has the empty name. Raises ValueError."""
    from e2b_dockerfile_utils import ShellLex, parse_dockerfile_ast

    parsed = parse_dockerfile_ast(text)
    preamble = _Stage("")
    stage = preamble
    stages: dict[str, _Stage] = {}

    def expand(word: str, scope: _Stage) -> str:
        return ShellLex(parsed.escape_token, env=scope.variables, skip_unset_env=False).process_word(word)

    for instruction in parsed.instructions:
        words = instruction.args
        if instruction.name == "FROM":
            reference, *naming = words
            image = expand(reference, preamble)
            base = stages.get(image.lower(), _Stage(image))
            stage = _Stage(base.image, list(base.exposed), dict(base.variables))
            stages[""] = stage
            if naming:
                stages[naming[-1].lower()] = stage
        elif instruction.name == "ARG":
            for declaration in words:
                name, _, default = declaration.partition("=")
                stage.variables[name] = given.get(name) or expand(default, stage) or preamble.variables.get(name, "")
        elif instruction.name == "ENV":  # each variable is a name, a value and their separator
            for name, value in zip(words[::3], words[1::3], strict=True):
                stage.variables[name] = expand(value, stage)
        elif instruction.name == "EXPOSE":
            stage.exposed += expand(" ".join(words), stage).split()
    return stages
