"""The image of a node: a base image, the packages that inject faults, and raft_impl.

Responsible for the build context, the tag that follows from its content, and the build.
"""

from __future__ import annotations

import hashlib
import io
import re
import secrets
import tarfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from splitbrain.harness.environments.docker.base_image import ensure_base_image, image_id
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.logins import forget_logins
from splitbrain.harness.environments.docker.resources import RUN_LABEL, Owner
from splitbrain.harness.environments.docker.tags import TAG_LABEL, find_own_tag
from splitbrain.harness.environments.real.packages import fetch_msgspec, msgspec_requirement, node_sources
from splitbrain.harness.environments.real.tasks import report_progress

if TYPE_CHECKING:
    from docker import DockerClient

NAME = "splitbrain-node"
_SYSTEM_NAME = "splitbrain-system"
_REQUEST_DEADLINE_S = 60.0
_BUILD_DEADLINE_S = 600.0
_RETENTION_S = 24 * 3600
_DOCKERFILE = "Dockerfile"
_SITE_DIRECTORY = "root/opt/splitbrain"
_STEP_IMAGE = r"(?m)^ ---> ([0-9a-f]{12})$"
"""The last line of a step of a build, such as ` ---> 3f57d9401f8d`."""

Context = Mapping[str, bytes]
"""A build context: path -> content."""


async def ensure_node_image(
    engine: DockerEngine, say: Callable[[str], None], requested_base: str | None, packages: Sequence[str] = ()
) -> str:
    """Return the tag of the node image, after building it if the engine does not have it.

    `packages` are Debian packages to install. The tag is a digest of everything that goes in, so a changed source,
    library or base image gets a new one. After a build, unused node images that are more than a day old are removed.
    """
    base = await ensure_base_image(engine, say, requested_base)
    arguments = {"BASE_IMAGE": base, "PACKAGES": " ".join(packages)}
    base_id = " ".join([str(await image_id(engine, base)), *packages])
    sources = {
        _DOCKERFILE: _read_build_file(_DOCKERFILE),
        **_prefix_paths("root/usr/local/bin", {"init": _read_build_file("init")}),
        **_prefix_paths(_SITE_DIRECTORY, node_sources()),
    }
    tag = f"{NAME}:{context_digest(sources, f'{base_id} {msgspec_requirement()}')}"
    if not await image_id(engine, tag):
        async with report_progress(say, f"building {tag} on {' with '.join([base, *packages])}"):
            system = await _ensure_system_image(engine, arguments, base_id)
            context = {
                **sources,
                **_prefix_paths(_SITE_DIRECTORY, await fetch_msgspec(await _query_python_abi(engine, system))),
            }
            await _build(engine, context, arguments, tag)
        remove = partial(remove_superseded, tag=tag, before_s=time.time() - _RETENTION_S)
        if removed := await engine.call("look for superseded images", remove, deadline_s=_REQUEST_DEADLINE_S):
            say(f"removed superseded images: {', '.join(removed)}")
    return tag


async def _ensure_system_image(engine: DockerEngine, arguments: dict[str, str], base_id: str) -> str:
    """Return the tag of the first build stage: the base image with Debian packages, which decide on the Python."""
    context = {_DOCKERFILE: _read_build_file(_DOCKERFILE)}
    tag = f"{_SYSTEM_NAME}:{context_digest(context, base_id)}"
    if not await image_id(engine, tag):
        await _build(engine, context, arguments, tag, target="system")
    return tag


async def _query_python_abi(engine: DockerEngine, image: str) -> str:
    """Return the ABI of the image's Python, such as cpython-311-x86_64-linux-gnu."""
    command = ["python3", "-c", "import sysconfig; print(sysconfig.get_config_var('SOABI'))"]

    def run_command(client: DockerClient) -> str:
        labels = Owner.current().labels() | {RUN_LABEL: f"{NAME}-{secrets.token_hex(4)}"}
        container = client.containers.run(image, command, detach=True, network_mode="none", labels=labels)
        try:
            container.wait()  # Podman may lose lines of a log that is followed
            return container.logs(stderr=False).decode().strip()
        finally:
            container.remove(force=True)

    return await engine.call(f"ask the Python of {image}", run_command, deadline_s=_REQUEST_DEADLINE_S)


async def _build(engine: DockerEngine, context: Context, arguments: dict[str, str], tag: str, target: str = "") -> None:
    """Build the image `tag` from the context, with these build arguments, up to the stage `target` if given."""
    from docker.errors import BuildError

    def build(client: DockerClient) -> None:
        forget_logins(client)  # the engine has the base image
        try:
            client.images.build(
                fileobj=io.BytesIO(archive_context(context)),
                custom_context=True,
                buildargs=arguments,
                target=target,
                tag=tag,
                labels={TAG_LABEL: tag},
                rm=True,
                forcerm=True,
            )
        except BuildError as error:
            remove_unfinished(client, "".join(entry.get("stream", "") for entry in error.build_log))
            raise

    await engine.call(f"build {tag}", build, deadline_s=_BUILD_DEADLINE_S)


def remove_unfinished(client: DockerClient, output: str) -> None:
    """Remove the images of the steps that a failed build has completed, given its output. BuildKit leaves none."""
    from docker.errors import APIError

    for step in reversed(re.split(r"(?m)^Step \d+/\d+ : ", output)):
        is_reused = step.upper().startswith("FROM") or "---> Using cache" in step
        image = re.search(_STEP_IMAGE, step)
        if image and not is_reused:
            with suppress(APIError):  # another build has begun to use it
                if not client.images.get(image[1]).tags:
                    client.images.remove(image[1], noprune=True)


def remove_superseded(client: DockerClient, tag: str, before_s: float) -> list[str]:
    """Remove our node images created before that time, except `tag` and those in use, and return their tags.

    Recent ones stay, because another checkout may be about to start containers from its own.
    """
    from docker.errors import APIError

    removed = []
    for image in client.api.images(name=NAME):
        old_tag = find_own_tag(image)
        if old_tag is None or old_tag == tag or image["Created"] >= before_s:
            continue
        with suppress(APIError):  # in use by a container, or just removed by another harness
            client.api.remove_image(old_tag)
            removed.append(old_tag)
    return removed


def context_digest(context: Context, salt: str) -> str:
    """Return twelve hexadecimal digits that depend on every path and byte of `context`, on `salt`, and nothing else."""
    state = hashlib.sha256(salt.encode())
    for path, content in sorted(context.items()):
        for part in (path.encode(), content):
            state.update(len(part).to_bytes(8, "big") + part)
    return state.hexdigest()[:12]


def archive_context(context: Context) -> bytes:
    """Return the context as an uncompressed tar archive, in which files without a suffix are executable."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for path, content in sorted(context.items()):
            member = tarfile.TarInfo(path)
            member.size = len(content)
            member.mode = 0o644 if PurePosixPath(path).suffix else 0o755
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def _read_build_file(name: str) -> bytes:
    """Return a file of docker/, which is beside the package in a checkout and inside it in a wheel."""
    this_file = Path(__file__).resolve()  # in a checkout the package is reached through a symlink
    folder = next(path for path in (this_file.with_name("image"), this_file.parents[3] / "docker") if path.is_dir())
    return (folder / name).read_bytes()


def _prefix_paths(folder: str, context: Context) -> Context:
    return {f"{folder}/{path}": content for path, content in context.items()}
