"""Look up the image that a run has used, without building or pulling anything."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from docker import DockerClient


def inspect_first(client: DockerClient, *images: str | None) -> dict[str, Any] | None:
    """Return the engine's description of the first of these ids or names that it has."""
    from docker.errors import NotFound

    for image in filter(None, images):
        try:
            return dict(client.images.get(image).attrs)
        except NotFound:
            continue
    return None


def pin_name(name: str, details: Mapping[str, Any]) -> str:
    """Return `REPOSITORY@DIGEST` if the described image came from the repository of `name`, and otherwise `name`."""
    repository = _find_repository(name)
    return next((each for each in details.get("RepoDigests") or () if _find_repository(each) == repository), name)


def normalize(image: str) -> str:
    """Return the same name for all spellings of an image, such as `redis` and `docker.io/library/redis:latest`."""
    image = image.removeprefix("index.docker.io/").removeprefix("docker.io/").removeprefix("library/")
    has_tag = ":" in image.rpartition("/")[2]  # an earlier colon precedes the port of a registry
    return image if has_tag else f"{image}:latest"


def _find_repository(image: str) -> str:
    return normalize(image.partition("@")[0]).rpartition(":")[0]
