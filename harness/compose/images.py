"""The images of a project's services. They are built under tags that only splitbrain uses, and run by their ids."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from functools import partial
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple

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
"""What precedes an image, and the image: `FROM --platform=linux base`, `--from=base` or `--mount=ro,from=base`."""
_STAGE_NAME = r"(?im)^[ \t]*FROM\s.*\sAS\s+(\S+)"
"""`builder` in `FROM golang AS builder`."""
_ARGUMENT_LINE = r"(?im)^[ \t]*ARG\s+(.*)"
"""`BASE=debian TAG` in `ARG BASE=debian TAG`."""
_ARGUMENT_USE = r"\$\{?(\w+)(?::?-([^}]*)\}|\})?"
"""The name and any default in `$TAG`, `${TAG}` and `${TAG:-latest}`."""
_BUILD_CONTAINER = r"(?m)^ ---> Running in ([0-9a-f]{12})$"
"""The container of a step in the output of a build without BuildKit, as in ` ---> Running in 4f2a9c0e71bd`."""


async def ensure_images(engine: DockerEngine, say: Callable[[str], None], project: Project) -> dict[str, str]:
    """Return the id of each service's image, after building or pulling it if necessary. Raises `UsageError`."""
    services = project.services
    with TemporaryDirectory(prefix="splitbrain-") as scratch:
        plan = _BuildPlan(project, Path(scratch))
        tags = {name: plan.add(name) for name, service in services.items() if "build" in service}
        built = await _build_once(engine, say, project, plan.builds)

    tags = _share_tags(project, tags)
    images = {}
    for name, service in services.items():
        if tag := tags.get(name):
            images[name] = built[tag]
            continue
        try:
            images[name] = await require_image(engine, say, service["image"])
        except UsageError as error:
            raise UsageError(f"{project}: service {name}: {error}; build it, or correct `image`") from None
    return images


def _share_tags(project: Project, tags: Mapping[str, str]) -> dict[str, str]:
    """Given the tags of the services that build an image, add those of the services that only name such an image."""
    by_image = {_normalize(name_image(project.model, name)): tag for name, tag in tags.items()}
    images = {name: _normalize(name_image(project.model, name)) for name in project.services}
    shared = {name: by_image[image] for name, image in images.items() if image in by_image}
    return {**shared, **tags}


class LocalImage(NamedTuple):
    """`details` is the engine's description."""

    tag: str
    is_built: bool
    details: Model


def find_local_images(project: Project) -> dict[str, LocalImage]:
    """Return each service's image, without building or pulling it. Raises `UsageError` and `EnvironmentFailure`."""
    return asyncio.run(DockerEngine().call("look at the images", partial(_inspect_images, project=project)))


def _inspect_images(client: DockerClient, project: Project) -> dict[str, LocalImage]:
    from docker.errors import NotFound

    services = project.services
    own_tags = {name: _describe_build(service)["image"] for name, service in services.items() if "build" in service}
    built = _share_tags(project, own_tags)
    images = {}
    for name, service in services.items():
        tag = built.get(name) or service["image"]
        try:
            images[name] = LocalImage(tag, name in built, client.images.get(tag).attrs)
        except NotFound:
            raise UsageError(f"the engine lacks the image of {name}, which `splitbrain try` builds or pulls") from None
    return images


def _normalize(image: str) -> str:
    """Return the same name for all spellings of an image, such as `redis` and `docker.io/library/redis:latest`."""
    image = image.removeprefix("docker.io/").removeprefix("library/")
    has_tag = ":" in image.rpartition("/")[2]  # an earlier colon precedes the port of a registry
    return image if has_tag else f"{image}:latest"


class _BuildPlan:
    """Services that only build images, each after those on which it is based.

    If one service's image is based on another's, the team's tag of the base stands for whatever the team built last.
    So the build uses a copy of the Dockerfile, in `scratch`, that names our tag instead.
    """

    def __init__(self, project: Project, scratch: Path) -> None:
        self.builds: dict[str, Model] = {}
        self._project = project
        self._scratch = scratch

    def add(self, name: str, dependents: tuple[str, ...] = ()) -> str:
        """Add the build of the service, and return its tag. `dependents` are the tags that wait for this one."""
        service = _describe_build(self._project.all_services[name])
        tag = str(service["image"])
        if name in self.builds or tag in dependents:
            return tag

        dependents = (*dependents, tag)
        self._rebase_contexts(service["build"], dependents)
        self._rebase_dockerfile(name, service["build"], dependents)
        self.builds[name] = service
        return tag

    def _rebase_contexts(self, build: Model, dependents: tuple[str, ...]) -> None:
        """Add the builds that `additional_contexts` refers to, and name our tags there."""
        contexts = build.get("additional_contexts", {})
        for key, source in contexts.items():
            if source.startswith("service:"):
                self.add(source.removeprefix("service:"), dependents)
            elif source.startswith("docker-image://"):
                image = source.removeprefix("docker-image://")
                if tag := self._rebase(image, dependents):
                    contexts[key] = f"docker-image://{tag}"

    def _rebase_dockerfile(self, name: str, build: Model, dependents: tuple[str, ...]) -> None:
        """Add the builds that the Dockerfile refers to, and name our tags in a copy of it."""
        rebase = partial(self._rebase, dependents=dependents)
        if "dockerfile_inline" in build:
            build["dockerfile_inline"] = _replace_images(build["dockerfile_inline"], build, rebase)
            return
        file = Path(build["context"], build.get("dockerfile", "Dockerfile"))
        if not os.path.isfile(file):  # the context may be a URL
            return

        text = file.read_bytes().decode("latin-1")  # this keeps every byte, whatever the real encoding is
        rebased = _replace_images(text, build, rebase)
        if rebased != text:
            copy = self._scratch / f"{name}.Dockerfile"
            copy.write_bytes(rebased.encode("latin-1"))
            with suppress(FileNotFoundError):
                shutil.copyfile(f"{file}.dockerignore", f"{copy}.dockerignore")
            build["dockerfile"] = str(copy)

    def _rebase(self, image: str, dependents: tuple[str, ...]) -> str | None:
        """If another service builds the image, even in an inactive profile, add that build and return our tag."""
        active_first = self._project.services | self._project.all_services
        model = self._project.model | {"services": active_first}
        for name, service in active_first.items():
            if "build" not in service:
                continue
            team_tags = [name_image(model, name), *service["build"].get("tags", ())]
            if _normalize(image) not in map(_normalize, team_tags):
                continue
            is_cycle = _describe_build(service)["image"] in dependents
            if not is_cycle:
                return self.add(name, dependents)
        return None


def _replace_images(dockerfile: str, build: Model, rebase: Callable[[str], str | None]) -> str:
    """Replace the images after `FROM` and `--from` for which `rebase` has a tag, also if arguments spell them."""
    arguments = _read_arguments(dockerfile, build.get("args", {}))
    stages = re.findall(_STAGE_NAME, dockerfile)

    def replace(match: re.Match[str]) -> str:
        prefix, reference = match.groups()
        image = _expand(reference, arguments)
        # In `FROM base AS base`, the first `base` is an image, although a stage has that name.
        defines_stage = re.match(rf"(?i)\s+AS\s+{re.escape(image)}\s", dockerfile[match.end() :])
        is_stage = image in stages and not defines_stage
        if is_stage or image in build.get("additional_contexts", ()):
            return match[0]
        return f"{prefix}{rebase(image) or reference}"

    return re.sub(_IMAGE_REFERENCE, replace, dockerfile)


def _read_arguments(dockerfile: str, given: Mapping[str, str]) -> dict[str, str]:
    """Return the value of each `ARG`: the given one, or else the default in its first declaration."""
    arguments: dict[str, str] = {}
    for line in re.findall(_ARGUMENT_LINE, dockerfile):
        for declaration in line.split():
            name, _, default = declaration.partition("=")
            if name not in arguments:
                arguments[name] = given.get(name) or _expand(default, arguments)
    return arguments


def _expand(word: str, arguments: Mapping[str, str]) -> str:
    """Return a word of a Dockerfile without its quotes, and with the values of its arguments."""

    def substitute(use: re.Match[str]) -> str:
        name, default = use.groups()
        return arguments.get(name) or default or ""

    return re.sub(_ARGUMENT_USE, substitute, word.strip("\"'"))


def _describe_build(service: Model) -> Model:
    """Return a service that only builds the image, under a tag that equal builds share."""
    # `tags` and `cache_to` would overwrite the team's own images and caches.
    build = {key: deepcopy(value) for key, value in service["build"].items() if key not in ("tags", "cache_to")}
    build["labels"] = {**build.get("labels", {}), f"{LABEL}.image": "compose"}
    described = {"build": build}
    if "platform" in service:
        described["platform"] = service["platform"]

    checksum = sha256(json.dumps(described, sort_keys=True).encode()).hexdigest()[:12]
    return {**described, "image": f"{_NAME}:{checksum}"}


async def _build_once(
    engine: DockerEngine, say: Callable[[str], None], project: Project, builds: dict[str, Model]
) -> dict[str, str]:
    """Build the images that this command has not built yet, and return the id of each tag."""
    built: dict[str, str] = json.loads(os.environ.get(_BUILT_VARIABLE, "{}"))
    model = {"services": builds, "secrets": project.model.get("secrets", {})}
    for name, service in builds.items():
        tag = service["image"]
        if tag in built:
            continue
        try:
            async with report_progress(say, f"building the image of {name}"):
                await program.call(_NAME, model, project.file.parent, ["build", name], _BUILD_TIMEOUT_S)
        except ComposeFailure as failure:
            # Without BuildKit, the container of the step that failed stays.
            if containers := re.findall(_BUILD_CONTAINER, failure.output):
                await engine.call("remove the container of a build", partial(remove_container, name=containers[-1]))
            hint = f"`docker compose build {name}` shows the whole output"
            raise UsageError(f"{project}: the image of {name} cannot be built: {failure}; {hint}") from None
        built[tag] = await engine.call(f"look for the image {tag}", partial(_keep_image, tag=tag))
        os.environ[_BUILT_VARIABLE] = json.dumps(built)
    return built


def _keep_image(client: DockerClient, tag: str) -> str:
    """Return the image's id. Where the next build would delete the image, give it a second tag for some days."""
    image = str(client.images.get(tag).id)
    if has_containerd_store(client):
        today = int(time.time() // 86_400)
        client.api.tag(image, _NAME, f"kept-{today}-{image[-12:]}")
        _remove_kept_tags(client, before_day=today - _KEPT_DAYS)
    return image


def _remove_kept_tags(client: DockerClient, before_day: int) -> None:
    from docker.errors import APIError

    tags = [tag for image in client.api.images(name=_NAME) for tag in image["RepoTags"] or ()]
    for tag in tags:
        day = re.search(r":kept-(\d+)-", tag)
        if day and int(day[1]) < before_day:
            with suppress(APIError):  # it is in use, or another harness was faster
                client.api.remove_image(tag)
