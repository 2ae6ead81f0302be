"""The images of a project's services. They are built under tags that only splitbrain uses, and run by their ids."""

from __future__ import annotations

import json
import os
import re
import shutil
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from functools import partial
from hashlib import sha256
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple

from splitbrain.harness.compose.model import program
from splitbrain.harness.compose.model.expansion import name_image
from splitbrain.harness.compose.model.program import ComposeFailure, Model
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.running.registries import find_failed_login, list_pulled, prepare_variables
from splitbrain.harness.environments.docker.base_image import has_containerd_store, require_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.local_image import normalize
from splitbrain.harness.environments.docker.node_image import remove_unfinished
from splitbrain.harness.environments.docker.resources import LABEL, remove_container
from splitbrain.harness.environments.docker.tags import TAG_LABEL
from splitbrain.harness.environments.real.tasks import report_progress
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.libraries import require_supported
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:
    from docker import DockerClient

_NAME = "splitbrain-compose"
_BUILT_VARIABLE = "SPLITBRAIN_BUILT_IMAGES"
"""The id of each tag that this command has built. The runs of a campaign inherit it, and so test the same images."""
_BUILD_TIMEOUT_S = 3600.0
_KEPT_DAYS = 7
_IMAGE_CONTEXT = "docker-image://"
_BUILDER_SETTINGS = ("Labels", "Image", "Hostname", "ArgsEscaped")
"""The settings of an image that say how it was built, and so differ between two builds of the same source."""

_FRONTEND = r"(?im)^\W*#\s*syntax\s*=\s*(\S+)"
"""The image that interprets a Dockerfile, as in `# syntax=docker/dockerfile:1`."""

_BUILD_CONTAINER = r"(?m)^ ---> Running in ([0-9a-f]{12})$"
"""The container of a step in the output of a build without BuildKit, as in ` ---> Running in 4f2a9c0e71bd`."""


async def ensure_images(engine: DockerEngine, say: Callable[[str], None], project: Project) -> dict[str, str]:
    """Return the id of each service's image, after building or pulling it if necessary. Raises `UsageError`."""
    services = project.services
    platform = await engine.call("ask for the platform", _read_platform)
    with TemporaryDirectory(prefix="splitbrain-") as scratch:
        plan = _BuildPlan(project, Path(scratch), platform)
        tags = {name: plan.add(name) for name, service in services.items() if "build" in service}
        suspects = await engine.call("look at the project's images", partial(_find_suspects, plan=plan))
        for suspect in suspects:
            plan.add(suspect.builder)
        built = await _build_once(engine, say, project, plan)

    for suspect in suspects:
        current = built[plan.builds[suspect.builder]["image"]]
        if suspect.content != await engine.call("look at an image", partial(_read_content, image=current)):
            raise UsageError(f"{project}: {suspect.describe_risk()}")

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


class _Suspect(NamedTuple):
    """The team's image of the service `builder`, which a Dockerfile that cannot be read may name.

    It does no harm if it has the same layers and settings as our build of that service.
    """

    why_unread: str
    builder: str
    tag: str
    content: Model

    def describe_risk(self) -> str:
        advice = f"run `docker compose build {self.builder}`, or remove that image"
        return f"{self.why_unread}, so it may be based on the outdated image {self.tag}; {advice}"


def _find_suspects(client: DockerClient, plan: _BuildPlan) -> list[_Suspect]:
    from docker.errors import NotFound

    suspects = []
    for name, why_unread in plan.unread.items():
        for builder, tag in plan.list_team_tags():
            if plan.is_other_build(name, builder):
                with suppress(NotFound):
                    suspects.append(_Suspect(why_unread, builder, tag, _read_content(client, tag)))
    return suspects


def _read_content(client: DockerClient, image: str) -> Model:
    """Return the layers of an image and its settings, such as `Env`, which a Dockerfile changes without a layer."""
    details = client.images.get(image).attrs
    settings = {name: value for name, value in details["Config"].items() if value and name not in _BUILDER_SETTINGS}
    return {**settings, "Layers": details["RootFS"].get("Layers")}


def _share_tags(project: Project, tags: Mapping[str, str]) -> dict[str, str]:
    """Given the tags of the services that build an image, add those of the services that only name such an image."""
    by_image = {normalize(name_image(project.model, name)): tag for name, tag in tags.items()}
    images = {name: normalize(name_image(project.model, name)) for name in project.services}
    shared = {name: by_image[image] for name, image in images.items() if image in by_image}
    return {**shared, **tags}


class LocalName(NamedTuple):
    """The `tag` of a service's image, which is ours if the image `is_built`."""

    tag: str
    is_built: bool


def name_local_images(project: Project) -> dict[str, LocalName]:
    """Return the name under which the engine has the latest image of each service."""
    services = project.services
    own_tags = {name: _describe_build(service)["image"] for name, service in services.items() if "build" in service}
    built = _share_tags(project, own_tags)
    return {name: LocalName(built.get(name) or service["image"], name in built) for name, service in services.items()}


def name_upgrade(project: Project, image: str) -> str:
    """Return the key of the upgrade's image among those of the services. The image `kv` is not the service `kv`."""
    return normalize(image) if image in project.services else image


class _BuildPlan:
    """Services that only build images, each after the services on which it is based.

    If one service's image is based on another's, the team's tag of the base stands for whatever the team built last.
    So the build uses a copy of the Dockerfile, in `scratch`, that names our tag instead.
    """

    def __init__(self, project: Project, scratch: Path, platform: str = "linux/amd64") -> None:
        """`platform` is that of the engine."""
        self.builds: dict[str, Model] = {}
        self.unread: dict[str, str] = {}
        """Why the Dockerfile of a service cannot be read, and so keeps any tags of the team."""
        self._project = project
        self._scratch = scratch
        self._platform = platform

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
            elif source.startswith(_IMAGE_CONTEXT):
                image = source.removeprefix(_IMAGE_CONTEXT)
                if tag := self._rebase(image, dependents):
                    contexts[key] = f"{_IMAGE_CONTEXT}{tag}"

    def _rebase_dockerfile(self, name: str, build: Model, dependents: tuple[str, ...]) -> None:
        """Add the builds that the Dockerfile refers to, and name our tags in a copy of it."""
        if "dockerfile_inline" in build:
            build["dockerfile_inline"] = self._rebase_text(name, build["dockerfile_inline"], dependents)
            return
        file = Path(build["context"], build.get("dockerfile", "Dockerfile"))
        if not os.path.isfile(file):  # the context may be a URL
            if not os.path.isabs(build["context"]):
                self.unread[name] = f"the Dockerfile of {name} is not on this machine"
            return

        # This keeps every byte, whatever the real encoding is.
        text = file.read_bytes().decode(errors="surrogateescape")
        rebased = self._rebase_text(name, text, dependents)
        if rebased != text:
            copy = self._scratch / f"{name}.Dockerfile"
            copy.write_bytes(rebased.encode(errors="surrogateescape"))
            with suppress(FileNotFoundError):
                shutil.copyfile(f"{file}.dockerignore", f"{copy}.dockerignore")
            build["dockerfile"] = str(copy)

    def _rebase_text(self, name: str, text: str, dependents: tuple[str, ...]) -> str:
        """Return the text of the service's Dockerfile with our tags."""
        if not any(self.is_other_build(name, builder) for builder, _ in self.list_team_tags()):
            return text
        try:
            return self._replace_images(name, text, partial(self._rebase, dependents=dependents))
        except ValueError as error:  # the builder may still accept it, since `# syntax` can select another language
            self.unread[name] = f"the Dockerfile of {name} cannot be read ({short(str(error), 200)})"
            return text

    def _replace_images(self, name: str, text: str, replace: Callable[[str], str | None]) -> str:
        """Apply `replace_images` to a Dockerfile of the service. Raises `UsageError` if the parser is unusable."""
        require_supported("e2b-dockerfile-utils")
        try:
            from splitbrain.harness.compose.running.dockerfile import replace_images
        except ModuleNotFoundError as error:
            raise UsageError(f"reading Dockerfiles needs {error.name}: install splitbrain's extra `docker`") from None

        service = self._project.all_services[name]
        target = service.get("platform") or os.environ.get("DOCKER_DEFAULT_PLATFORM") or self._platform
        predefined = _describe_platform("BUILD", self._platform) | _describe_platform("TARGET", target)
        return replace_images(text, service["build"], predefined, replace)

    def list_sources(self, name: str) -> list[str] | None:
        """Return the images that the build of the service reads; None if they are not all known."""
        build = self.builds[name]["build"]
        if build.get("cache_from"):
            return None
        contexts = build.get("additional_contexts", {}).values()
        images = [source.removeprefix(_IMAGE_CONTEXT) for source in contexts if source.startswith(_IMAGE_CONTEXT)]
        file = Path(build["context"], build.get("dockerfile", "Dockerfile"))
        try:
            text = build.get("dockerfile_inline") or file.read_bytes().decode(errors="replace")
            self._replace_images(name, text, images.append)
        except (OSError, ValueError, UsageError):
            return None
        images += re.findall(_FRONTEND, text)
        return [image for image in images if image != "scratch"]

    def is_other_build(self, name: str, builder: str) -> bool:
        """Return whether `builder` builds an image on which that of the service could be based."""
        services = self._project.all_services
        return bool(services[builder]["build"] != services[name]["build"])

    def list_team_tags(self) -> Iterator[tuple[str, str]]:
        """Yield each service that builds an image, even in an inactive profile, with each of the team's tags."""
        active_first = self._project.services | self._project.all_services
        model = self._project.model | {"services": active_first}
        for name, service in active_first.items():
            if "build" in service:
                for tag in (name_image(model, name), *service["build"].get("tags", ())):
                    yield name, tag

    def _rebase(self, image: str, dependents: tuple[str, ...]) -> str | None:
        """If another service builds the image, add that build and return our tag."""
        for name, tag in self.list_team_tags():
            if normalize(image) != normalize(tag):
                continue
            is_cycle = _describe_build(self._project.all_services[name])["image"] in dependents
            if not is_cycle:
                return self.add(name, dependents)
        return None


def _read_platform(client: DockerClient) -> str:
    version = client.version()
    return f"{version['Os']}/{version['Arch']}"


def _describe_platform(role: str, platform: str) -> dict[str, str]:
    """Return the arguments that the builder defines for a platform such as `linux/arm/v7`."""
    system, _, processor = platform.partition("/")
    architecture, _, variant = processor.partition("/")
    return {f"{role}PLATFORM": platform, f"{role}OS": system, f"{role}ARCH": architecture, f"{role}VARIANT": variant}


def _describe_build(service: Model) -> Model:
    """Return a service that only builds the image, under a tag that equal builds share."""
    # `tags` and `cache_to` would overwrite the team's own images and caches.
    build = {key: deepcopy(value) for key, value in service["build"].items() if key not in ("tags", "cache_to")}
    build["labels"] = {**build.get("labels", {}), f"{LABEL}.image": "compose"}
    described = {"build": build}
    if "platform" in service:
        described["platform"] = service["platform"]

    checksum = sha256(json.dumps(described, sort_keys=True).encode()).hexdigest()[:12]
    tag = f"{_NAME}:{checksum}"
    build["labels"][TAG_LABEL] = tag
    return {**described, "image": tag}


async def _build_once(
    engine: DockerEngine, say: Callable[[str], None], project: Project, plan: _BuildPlan
) -> dict[str, str]:
    """Build the images that this command has not built yet, and return the id of each tag."""
    built: dict[str, str] = json.loads(os.environ.get(_BUILT_VARIABLE, "{}"))
    model = {"services": plan.builds, "secrets": project.model.get("secrets", {})}
    for name, service in plan.builds.items():
        tag = service["image"]
        if tag in built:
            continue
        pulled = await list_pulled(engine, service, plan.list_sources(name))
        try:
            with prepare_variables(pulled) as variables:
                async with report_progress(say, f"building the image of {name}"):
                    await program.call(_NAME, model, project.file.parent, ["build", name], variables, _BUILD_TIMEOUT_S)
        except ComposeFailure as failure:
            # Without BuildKit, the container of the step that failed stays.
            if containers := re.findall(_BUILD_CONTAINER, failure.output):
                await engine.call("remove the container of a build", partial(remove_container, name=containers[-1]))
            await engine.call("remove the layers of a build", partial(remove_unfinished, output=failure.output))
            hint = await find_failed_login(pulled or ()) or f"`docker compose build {name}` shows the whole output"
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
    """Remove the old tags of `_keep_image`. Such a tag is its own mark, because it holds the id of its image."""
    from docker.errors import APIError

    for image in client.api.images(name=_NAME):
        own_tag = rf"{_NAME}:kept-(\d+)-{image['Id'][-12:]}"
        for tag in image["RepoTags"] or ():
            day = re.fullmatch(own_tag, tag)
            if day and int(day[1]) < before_day:
                with suppress(APIError):  # it is in use, or another harness was faster
                    client.api.remove_image(tag)
