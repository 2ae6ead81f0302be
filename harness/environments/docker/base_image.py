"""The base of node images: an existing image, one from a registry, or one built with debootstrap."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.logins import LoginFailure, find_login
from splitbrain.harness.environments.docker.resources import LABEL
from splitbrain.harness.environments.docker.tags import TAG_LABEL
from splitbrain.harness.environments.real.tasks import report_progress, run_program
from splitbrain.harness.environments.temporary import ScratchDirectory, remove_abandoned
from splitbrain.harness.errors import EnvironmentFailure, UsageError

if TYPE_CHECKING:
    from docker import DockerClient

BASE_IMAGE_VARIABLE = "SPLITBRAIN_BASE_IMAGE"
PYTHON_IMAGE = f"python:{sys.version_info.major}.{sys.version_info.minor}-slim-bookworm"
BOOTSTRAPPED_IMAGE = "splitbrain-base:bookworm"
PACKAGES = ("python3", "iptables", "iproute2", "libfaketime")
_SUITE = "bookworm"
_PREFIX = "splitbrain-base-"
# debootstrap and its children die with the harness, and leave no /proc mounted in the scratch directory.
_DIE_WITH_PARENT = ("setpriv", "--pdeathsig=KILL", "unshare", "--mount-proc", "--pid", "--fork", "--kill-child")
_REGISTRY_DEADLINE_S = 10.0
_PULL_DEADLINE_S = 300.0
_STEP_DEADLINE_S = 600.0


async def ensure_base_image(engine: DockerEngine, say: Callable[[str], None], requested: str | None) -> str:
    """Return the name of a Debian image that the engine has, pulling or building it if necessary.

    The order of preference is `requested`, an existing image, an image from a registry, and debootstrap.
    """
    if requested:
        await require_image(engine, say, requested)
        return requested
    for name in (PYTHON_IMAGE, BOOTSTRAPPED_IMAGE):
        if await image_id(engine, name):
            return name
    try:
        await _pull(engine, say, PYTHON_IMAGE)
    except EnvironmentFailure as error:
        await _bootstrap(engine, say, str(error))
        return BOOTSTRAPPED_IMAGE
    return PYTHON_IMAGE


async def require_image(engine: DockerEngine, say: Callable[[str], None], name: str) -> str:
    """Return the image's digest, after pulling it if necessary. Raises `UsageError` if there is no such image."""
    if digest := await image_id(engine, name):
        return digest
    try:
        await _pull(engine, say, name)
    except EnvironmentFailure as error:
        raise UsageError(f"the image {name} does not exist and cannot be pulled ({error})") from error
    return await image_id(engine, name) or name


async def image_id(engine: DockerEngine, name: str) -> str | None:
    """Return the digest of the image's content; None if the engine does not have it."""
    from docker.errors import ImageNotFound

    def look_up(client: DockerClient) -> str | None:
        try:
            return client.images.get(name).id
        except ImageNotFound:
            return None

    return await engine.call(f"look for the image {name}", look_up)


def has_containerd_store(client: DockerClient) -> bool:
    """Return whether every build gives an image a new id, and deletes the image whose only tag it takes."""
    return ["driver-type", "io.containerd.snapshotter.v1"] in (client.api.info().get("DriverStatus") or ())


async def identify_content(engine: DockerEngine, image: str) -> str:
    """Given the id of an image, return a digest that stays the same if the image is built again from the cache."""

    def identify(client: DockerClient) -> str:
        if not has_containerd_store(client):
            return image
        details = client.images.get(image).attrs
        return sha256(json.dumps([details["RootFS"], details["Config"]], sort_keys=True).encode()).hexdigest()

    return await engine.call("look at an image", identify)


async def _pull(engine: DockerEngine, say: Callable[[str], None], name: str) -> None:
    """Pull the image with the login for its registry. If that login fails, the image may still be public."""
    try:
        login = await asyncio.to_thread(find_login, name)
    except LoginFailure as login_failure:
        try:
            await _pull_with_login(engine, say, name, {})
        except EnvironmentFailure as failure:
            raise EnvironmentFailure(f"{login_failure}; without it: {failure}") from failure
        say(f"pulled {name} without a login, because {login_failure}")
    else:
        await _pull_with_login(engine, say, name, login)


async def _pull_with_login(engine: DockerEngine, say: Callable[[str], None], name: str, login: dict[str, str]) -> None:
    """Pull the image, after a request that fails quickly if there is no registry."""
    from docker.errors import NotFound

    def check_registry(client: DockerClient) -> None:
        # The engine answers pings while it waits for a registry that it cannot reach.
        client.api.timeout = round(scale_to_load(_REGISTRY_DEADLINE_S))
        with suppress(NotFound):  # Podman does not support this request
            client.images.get_registry_data(name, auth_config=login)

    def pull(client: DockerClient) -> None:
        client.images.pull(name, auth_config=login)

    await engine.call("ask a registry", check_registry, deadline_s=_REGISTRY_DEADLINE_S)
    async with report_progress(say, f"pulling {name}"):
        await engine.call(f"pull {name}", pull, deadline_s=_PULL_DEADLINE_S)


async def _bootstrap(engine: DockerEngine, say: Callable[[str], None], pull_error: str) -> None:
    """Build the base image with debootstrap. If that is unavailable, raise `UsageError`, quoting `pull_error`."""
    if obstacle := _why_cannot_bootstrap():
        raise UsageError(
            f"no base image: {PYTHON_IMAGE} cannot be pulled ({pull_error}), and making one {obstacle}; "
            f"or set {BASE_IMAGE_VARIABLE} to a Debian image with Python"
        )
    say(f"no registry answers ({pull_error})")
    remove_abandoned(_PREFIX, say)
    scratch = ScratchDirectory(_PREFIX)
    try:
        async with report_progress(say, "building a base image with debootstrap (once, takes about a minute)"):
            archive = await _build_debian_archive(scratch.path)
            await engine.call(
                "import the base image", partial(_import_archive, archive=archive), deadline_s=_STEP_DEADLINE_S
            )
    finally:
        await asyncio.to_thread(scratch.remove)


def _why_cannot_bootstrap() -> str | None:
    """Return why debootstrap cannot be used; None if it can."""
    if os.geteuid() != 0:
        return "needs root"
    if shutil.which("debootstrap") is None:
        return "needs debootstrap: install the package debootstrap"
    return None


async def _build_debian_archive(directory: Path) -> Path:
    """Return a tar archive of a minimal Debian with the packages that a node needs."""
    root = directory / "root"
    archive = directory / "base.tar"
    debootstrap = ["debootstrap", "--variant=minbase", f"--include={','.join(PACKAGES)}", _SUITE, str(root)]
    await run_program(*_DIE_WITH_PARENT, *debootstrap, deadline_s=_STEP_DEADLINE_S)
    excluded = ("./var/cache/apt/*.bin", "./var/cache/apt/archives/*.deb", "./var/lib/apt/lists/*")
    tar = ["tar", "-C", str(root), "-cf", str(archive), *(f"--exclude={path}" for path in excluded), "."]
    await run_program(*tar, deadline_s=_STEP_DEADLINE_S)
    return archive


def _import_archive(client: DockerClient, archive: Path) -> None:
    """Import a tar archive of a root file system as the image `BOOTSTRAPPED_IMAGE`."""
    repository, _, tag = BOOTSTRAPPED_IMAGE.partition(":")
    labels = f"LABEL {LABEL}.image=base {TAG_LABEL}={BOOTSTRAPPED_IMAGE}"
    client.api.import_image_from_file(str(archive), repository=repository, tag=tag, changes=[labels])
