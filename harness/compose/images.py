"""The images of a project's services. They are built under tags that only splitbrain uses, and run by their ids."""

from __future__ import annotations

import json
import os
import re
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from copy import deepcopy
from functools import partial
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from splitbrain.harness.compose import program
from splitbrain.harness.compose.expansion import name_image
from splitbrain.harness.compose.program import ComposeFailure, Model
from splitbrain.harness.compose.project import Project
from splitbrain.harness.environments.docker.base_image import has_containerd_store, require_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.resources import LABEL, remove_container
from splitbrain.harness.environments.real.tasks import report_progress
from splitbrain.harness.errors import UsageError

if TYPE_CHECKING:
    from docker import DockerClient

_NAME = "splitbrain-compose"
_BUILT_VARIABLE = "SPLITBRAIN_BUILT_IMAGES"
"""The id of each tag that this command has built. The runs of a campaign inherit it, and so test the same images."""
_BUILD_TIMEOUT_S = 3600.0
_KEPT_DAYS = 7
_IMAGE_REFERENCE = r"(?im)(^[ \t]*FROM\s+(?:--\S+\s+)*|[-,=]from=)([^\s,]+)"


async def ensure_images(engine: DockerEngine, say: Callable[[str], None], project: Project) -> dict[str, str]:
    """Return the id of each service's image, after building or pulling it if necessary. Raises `UsageError`."""
    services = project.services
    with TemporaryDirectory(prefix="splitbrain-") as scratch:
        plan = _BuildPlan(project, Path(scratch))
        tags = {name: plan.add(name) for name, service in services.items() if "build" in service}
        built = await _build_once(engine, say, project, plan.builds)
    # Often one service builds the image that the others only name.
    by_image = {_normalize(name_image(project.model, name)): tag for name, tag in tags.items()}
    images = {}
    for name, service in services.items():
        if tag := tags.get(name) or by_image.get(_normalize(service["image"])):
            images[name] = built[tag]
            continue
        try:
            images[name] = await require_image(engine, say, service["image"])
        except UsageError as error:
            raise UsageError(f"{project}: service {name}: {error}; build it, or correct `image`") from None
    return images


def _normalize(image: str) -> str:
    image = image.removeprefix("docker.io/").removeprefix("library/")
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


class _BuildPlan:
    """Services that only build images, each after those on which it is based.

    The team's tag of a base is whatever the team built last. So a copy of the Dockerfile, in `scratch`, names ours.
    """

    def __init__(self, project: Project, scratch: Path) -> None:
        self.builds: dict[str, Model] = {}
        self._project = project
        self._scratch = scratch

    def add(self, name: str, dependents: tuple[str, ...] = ()) -> str:
        """Add the build of the service, and return its tag. `dependents` are the tags that wait for this one."""
        service = _describe_build(self._project.all_services[name])
        build = service["build"]
        tag = str(service["image"])
        if name in self.builds or tag in dependents:
            return tag
        contexts = build.get("additional_contexts", {})
        rebase = partial(self._rebase, dependents=(*dependents, tag))
        for key, source in contexts.items():
            if source.startswith("service:"):
                self.add(source.removeprefix("service:"), (*dependents, tag))
            elif source.startswith(prefix := "docker-image://"):
                contexts[key] = f"{prefix}{base}" if (base := rebase(source.removeprefix(prefix))) else source
        file = Path(build["context"], build.get("dockerfile", "Dockerfile"))
        if "dockerfile_inline" in build:
            build["dockerfile_inline"] = _replace_images(build["dockerfile_inline"], build, rebase)
        elif os.path.isfile(file):  # not if the context is a URL
            text = file.read_bytes().decode("latin-1")
            if (rebased := _replace_images(text, build, rebase)) != text:
                build["dockerfile"] = str(copy := self._scratch / f"{name}.Dockerfile")
                copy.write_bytes(rebased.encode("latin-1"))
                with suppress(FileNotFoundError):
                    shutil.copyfile(f"{file}.dockerignore", f"{copy}.dockerignore")
        self.builds[name] = service
        return tag

    def _rebase(self, image: str, dependents: tuple[str, ...]) -> str | None:
        """Return our tag for the image if another build of the project makes it, even in an inactive profile."""
        model = self._project.model | {"services": self._project.all_services}
        for name, service in (self._project.services | model["services"]).items():
            tags = (name_image(model, name), *service["build"].get("tags", ())) if "build" in service else ()
            if _normalize(image) in map(_normalize, tags) and _describe_build(service)["image"] not in dependents:
                return self.add(name, dependents)
        return None


def _replace_images(dockerfile: str, build: Model, rebase: Callable[[str], str | None]) -> str:
    """Replace the images after `FROM` and `--from`, also if arguments spell them."""
    values: dict[str, str] = {}

    def expand(text: str) -> str:
        return re.sub(r"\$\{?(\w+)(?::?-([^}]*)\}|\})?", lambda match: values.get(match[1]) or match[2] or "", text)

    for line in re.findall(r"(?im)^[ \t]*ARG\s+(.*)", dockerfile):
        for key, _, default in (word.partition("=") for word in line.split()):
            values.setdefault(key, build.get("args", {}).get(key) or expand(default.strip("\"'")))
    stages = re.findall(r"(?im)^[ \t]*FROM\s.*\sAS\s+(\S+)", dockerfile)

    def replace(match: re.Match[str]) -> str:
        image = expand(match[2].strip("\"'"))
        is_stage = image in stages and not re.match(rf"(?i)\s+AS\s+{re.escape(image)}\s", dockerfile[match.end() :])
        is_local = is_stage or image in build.get("additional_contexts", ())
        return match[1] + ((None if is_local else rebase(image)) or match[2])

    return re.sub(_IMAGE_REFERENCE, replace, dockerfile)


def _describe_build(service: Model) -> Model:
    """Return a service that only builds the image, under a tag that equal builds share."""
    build = {key: deepcopy(value) for key, value in service["build"].items() if key not in ("tags", "cache_to")}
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
            raise UsageError(f"{project}: the image of {name} cannot be built: {failure}; {hint}") from None
        built[tag] = await engine.call(f"look for the image {tag}", partial(_keep_image, tag=tag))
        os.environ[_BUILT_VARIABLE] = json.dumps(built)
    return built


def _keep_image(client: DockerClient, tag: str) -> str:
    """Return the image's id. Where the next build would delete the image, give it a second tag for some days."""
    from docker.errors import APIError

    image = str(client.images.get(tag).id)
    today = int(time.time() // 86_400)
    if has_containerd_store(client):
        client.api.tag(image, _NAME, f"kept-{today}-{image[-12:]}")
        for old in [name for other in client.api.images(name=_NAME) for name in other["RepoTags"] or ()]:
            if (day := re.search(r":kept-(\d+)-", old)) and int(day[1]) < today - _KEPT_DAYS:
                with suppress(APIError):  # it is in use, or another harness was faster
                    client.api.remove_image(old)
    return image
