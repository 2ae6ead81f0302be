"""The images of a project's services. They are built under tags that only splitbrain uses, and run by their ids."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable
from functools import partial
from hashlib import sha256

from splitbrain.harness.compose import program
from splitbrain.harness.compose.program import ComposeFailure, Model
from splitbrain.harness.compose.project import Project
from splitbrain.harness.environments.docker.base_image import image_id, require_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.resources import LABEL, remove_container
from splitbrain.harness.environments.real.tasks import report_progress
from splitbrain.harness.errors import UsageError

_NAME = "splitbrain-compose"
_BUILT_VARIABLE = "SPLITBRAIN_BUILT_IMAGES"
"""The id of each tag that this command has built. The runs of a campaign inherit it, and so test the same images."""
_BUILD_TIMEOUT_S = 3600.0


async def ensure_images(engine: DockerEngine, say: Callable[[str], None], project: Project) -> dict[str, str]:
    """Return the id of each service's image, after building or pulling it if necessary. Raises `UsageError`."""
    services = project.services
    builds = {name: _describe_build(service) for name, service in services.items() if "build" in service}
    built = await _build_once(engine, say, project, builds)
    # Often one service builds the image that the others only name.
    by_tag = {_add_default_tag(services[name].get("image", f"{project.model['name']}-{name}")): name for name in builds}
    images = {}
    for name, service in services.items():
        if builder := name if name in builds else by_tag.get(_add_default_tag(service["image"])):
            images[name] = built[builds[builder]["image"]]
            continue
        try:
            images[name] = await require_image(engine, say, service["image"])
        except UsageError as error:
            raise UsageError(f"{project.file}: service {name}: {error}; build it, or correct `image`") from None
    return images


def _add_default_tag(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def _describe_build(service: Model) -> Model:
    """Return a service that only builds the image, under a tag that equal builds share."""
    build = {key: value for key, value in service["build"].items() if key not in ("tags", "cache_to")}
    build["labels"] = {**build.get("labels", {}), f"{LABEL}.image": "compose"}
    described = {"build": build, **({"platform": service["platform"]} if "platform" in service else {})}
    return {**described, "image": f"{_NAME}:{sha256(json.dumps(described, sort_keys=True).encode()).hexdigest()[:12]}"}


async def _build_once(
    engine: DockerEngine, say: Callable[[str], None], project: Project, builds: dict[str, Model]
) -> dict[str, str]:
    """Build the images that this command has not built yet, and return the id of each tag."""
    built: dict[str, str] = json.loads(os.environ.get(_BUILT_VARIABLE, "{}"))
    model = {"services": builds, "secrets": project.model.get("secrets", {})}
    for name, service in builds.items():
        if (tag := service["image"]) in built:
            continue
        try:
            async with report_progress(say, f"building the image of {name}"):
                await program.call(_NAME, model, project.file.parent, ["build", name], _BUILD_TIMEOUT_S)
        except ComposeFailure as failure:
            # Without BuildKit, the container of the step that failed stays.
            for container in re.findall(r"(?m)^ ---> Running in ([0-9a-f]{12})$", failure.output)[-1:]:
                await engine.call("remove the container of a build", partial(remove_container, name=container))
            hint = f"`docker compose build {name}` shows the whole output"
            raise UsageError(f"{project.file}: the image of {name} cannot be built: {failure}; {hint}") from None
        built[tag] = await image_id(engine, tag) or tag
        os.environ[_BUILT_VARIABLE] = json.dumps(built)
    return built
