"""What the build of a service gets in order to reach registries: the user's proxies, and the logins that it needs."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from urllib.parse import urlsplit

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.environments.docker.base_image import image_id
from splitbrain.harness.environments.docker.engine import DockerEngine, find_host
from splitbrain.harness.environments.docker.logins import (
    LoginFailure,
    find_config_directory,
    find_login,
    restrict_config,
)
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.proxies import read_user_variables


async def list_pulled(engine: DockerEngine, service: Model, sources: Sequence[str] | None) -> Sequence[str] | None:
    """Return the images among the `sources` of a build that it may fetch from a registry; None if they are unknown."""
    if sources is None or _may_ignore_local_images(service):
        return sources
    try:
        return [image for image in sources if not await image_id(engine, image)]
    except EnvironmentFailure:  # a name is invalid, which the builder explains better
        return sources


def _may_ignore_local_images(service: Model) -> bool:
    build = service["build"]
    names_platform = service.get("platform") or build.get("platforms") or os.environ.get("DOCKER_DEFAULT_PLATFORM")
    # A builder from `docker buildx create` runs in a container, and cannot see the engine's images.
    has_other_builder = os.environ.get("BUILDX_CONFIG") or any(find_config_directory().glob("buildx/instances/*"))
    return bool(build.get("pull") or names_platform or has_other_builder)


@contextmanager
def prepare_variables(pulled: Sequence[str] | None) -> Iterator[dict[str, str]]:
    """Yield Compose's variables for a build that pulls these images. If they are unknown, it gets all logins."""
    variables = read_user_variables()
    if engine_host := urlsplit(find_host()).hostname:  # all other calls reach the engine directly too
        exempt = variables.get("NO_PROXY") or variables.get("no_proxy", "")
        variables["NO_PROXY"] = f"{engine_host},{exempt}"
    if pulled is None:
        yield variables
        return
    with restrict_config(pulled, has_proxies=True) as config:
        yield {**variables, "DOCKER_CONFIG": str(config)}


async def find_failed_login(pulled: Sequence[str]) -> str | None:
    """Return which login for these images fails, if any does. Compose may continue without it, and not say so."""
    try:
        for image in pulled:
            await asyncio.to_thread(find_login, image)
    except LoginFailure as failure:
        return str(failure)
    return None
