"""Tell the tags that splitbrain has created from those of the user.

Neither a name nor a label is proof: anyone may use our repository's name, and an image inherits the labels of its base.
So a label names the tag for which the image was built. An image that the user has built on ours, or a tag that the user
has added to ours, does not match that label.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

TAG_LABEL = "splitbrain.tag"
"""The Makefile's target `clean` applies the same rule."""


def find_own_tag(image: Mapping[str, Any]) -> str | None:
    """Return the tag for which splitbrain has built this very image, given its entry in the engine's list of images."""
    labels = image["Labels"] or {}
    tags = [tag.removeprefix("localhost/") for tag in image["RepoTags"] or ()]  # Podman adds that prefix
    tag: str | None = labels.get(TAG_LABEL)
    return tag if tag in tags else None
