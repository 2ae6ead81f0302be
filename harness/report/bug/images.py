"""Tie the containers of a reproducer to the images that the run has recorded. See `choose_image` in `containers.sh`.

A tag says nothing, since any later build or pull may take it. So the script names each image by a variable, which holds
the recorded id unless the reader sets it.
"""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.local_image import inspect_first, pin_name

_ID = r"sha256:[0-9a-f]{64}"
_VARIABLE = "REPRODUCE_IMAGE"


class Image(NamedTuple):
    """An image that a script starts.

    `id` is None if the run has not recorded it. `name` is what the adapter or the project calls the image, or our tag
    of a build. `source` is what to pull, and None for a build. `details` is the engine's description of the image or,
    if that is gone, of the image that now has its name.
    """

    id: str | None
    name: str
    source: str | None
    details: Mapping[str, Any] | None = None


def find_image(stored_id: str | None, name: str, is_built: bool = False) -> Image:
    """Return the image with this id from a stored run. Raises `EnvironmentFailure` and `UsageError`."""
    image = describe_image(stored_id, name, is_built)
    details = asyncio.run(DockerEngine().call("look at an image", lambda client: inspect_first(client, image.id, name)))
    if image.source and details and details["Id"] == image.id:
        image = image._replace(source=pin_name(name, details))
    return image._replace(details=details)


def describe_image(stored_id: str | None, name: str, is_built: bool = False) -> Image:
    """Return what is known about the image without an engine."""
    # Any other word from a stored run could name a registry, or be an option of Docker.
    is_id = stored_id is not None and re.fullmatch(_ID, stored_id)
    return Image(stored_id if is_id else None, name, None if is_built else name)


class ImageVariables:
    """The variables of a script's images. All users of one image share a variable."""

    def __init__(self) -> None:
        self._images: dict[str, Image] = {}
        self._users: dict[str, list[str]] = {}

    def add(self, image: Image, user: str) -> str:
        """Note that this node or service runs the image, and return the name of the variable."""
        same = (
            variable for variable, known in self._images.items() if (known.id, known.name) == (image.id, image.name)
        )
        variable = next(same, f"{_VARIABLE}_{len(self._images) + 1}")
        self._images[variable] = image
        users = self._users.setdefault(variable, [])
        if user not in users:
            users.append(user)
        return variable

    def format_commands(self, quote: Callable[[str], str]) -> list[str]:
        """Return the commands that set the variables. `quote` hides the secrets in a name."""
        commands = []
        for variable, image in self._images.items():
            command = shlex.join(["choose_image", variable, image.id or ""])
            commands.append(f"{command} {quote(image.source)}" if image.source else command)
        return commands

    def list_notes(self) -> Iterator[str]:
        """Yield how the reader gets each image, and how to try another."""
        for variable, image in self._images.items():
            subject = f"`{variable}` is the image of {', '.join(self._users[variable])}"
            origin = f"which the test knew as `{image.name}`" if image.source else "which was built for the test"
            if image.id is None:
                yield (
                    f"{subject}, {origin}. The run has not recorded its id, and the tag `{image.name}` may since have "
                    "moved to another build. So you must set this variable."
                )
                continue
            remedy = f"The script tries to pull `{image.source}`. If that fails, ask" if image.source else "Ask"
            yield (
                f"{subject}: `{image.id}`, {origin}. It is not included. {remedy} the sender for the output of "
                "`docker save` with that id, and pass that to `docker load`."
            )
        yield (
            "The script starts no other build unless you choose it. To try a fix, name your image, as in "
            f"`{_VARIABLE}_1=my-image:fixed sh reproduce.sh`. The verdict then says that it is not the recorded image."
        )
