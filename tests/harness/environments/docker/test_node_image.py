"""The content of a node image, and the tag that follows from it. These tests need no engine."""

from __future__ import annotations

import asyncio
import io
import subprocess
import sys
import sysconfig
import tarfile
import zipfile
from pathlib import Path

import pytest
from docker.errors import APIError

from splitbrain.harness.environments.docker.node_image import archive_context, context_digest, remove_superseded
from splitbrain.harness.environments.docker.tags import TAG_LABEL
from splitbrain.harness.environments.real.packages import fetch_msgspec, node_sources
from support import ROOT

CONTEXT = {"Dockerfile": b"FROM base\n", "site/module.py": b"x = 1\n", "bin/node": b"#!/bin/sh\n"}


def test_the_digest_does_not_depend_on_the_order_of_files() -> None:
    assert context_digest(CONTEXT, "base") == context_digest(dict(reversed(CONTEXT.items())), "base")


@pytest.mark.parametrize(
    ("context", "salt"),
    [
        (CONTEXT | {"site/module.py": b"x = 2\n"}, "base"),
        (CONTEXT | {"site/other.py": b""}, "base"),
        ({path: content for path, content in CONTEXT.items() if path != "bin/node"}, "base"),
        (CONTEXT, "another base"),
        ({"a": b"bc"}, ""),
        ({"ab": b"c"}, ""),
    ],
)
def test_the_digest_depends_on_every_path_and_byte(context: dict[str, bytes], salt: str) -> None:
    others = [context_digest(CONTEXT, "base"), context_digest({"a": b"", "bc": b""}, "")]
    assert context_digest(context, salt) not in others
    assert context_digest({"a": b"bc"}, "") != context_digest({"ab": b"c"}, "")


def test_the_archive_contains_every_file_and_scripts_are_executable() -> None:
    with tarfile.open(fileobj=io.BytesIO(archive_context(CONTEXT))) as tar:
        modes = {member.name: member.mode for member in tar}
        contents = {name: tar.extractfile(name).read() for name in modes}  # type: ignore[union-attr]
    assert contents == CONTEXT
    assert modes["bin/node"] == 0o755
    assert modes["site/module.py"] == 0o644


def test_sources_are_those_of_the_installed_package() -> None:
    sources = node_sources()
    assert sources["splitbrain/raft_impl/__main__.py"] == (ROOT / "raft_impl" / "__main__.py").read_bytes()
    assert all(path.endswith(".py") for path in sources)


def test_the_installed_library_is_used_for_a_compatible_python() -> None:
    files = asyncio.run(fetch_msgspec(sysconfig.get_config_var("SOABI")))
    assert "msgspec/__init__.py" in files
    assert any(path.endswith(".so") for path in files)
    assert not any(path.endswith(".pyc") for path in files)


@pytest.mark.integration
def test_the_wheel_contains_the_packages_and_the_files_for_images(tmp_path: Path) -> None:
    build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(tmp_path)]
    subprocess.run(build, cwd=ROOT, check=True, capture_output=True, timeout=120)
    (wheel,) = tmp_path.glob("*.whl")
    names = set(zipfile.ZipFile(wheel).namelist())
    for package in ("raft_impl", "checkers", "harness"):
        sources = {f"splitbrain/{path.relative_to(ROOT)}" for path in (ROOT / package).rglob("*.py")}
        assert sources <= names
    assert {f"splitbrain/harness/environments/docker/image/{name}" for name in ("Dockerfile", "init")} <= names
    assert "splitbrain/harness/environments/ssh/clean.sh" in names
    assert any(name.endswith("licenses/LICENSE") for name in names)


class Images:
    """The part of the engine's API that removes images. `splitbrain-node:used` is in use by a container."""

    def __init__(self) -> None:
        self.made_s = {"splitbrain-node:used": 10, "splitbrain-node:old": 20, "splitbrain-node:new": 90}
        self.api = self

    def images(self, name: str) -> list[dict[str, object]]:
        assert name == "splitbrain-node"
        ours = [([tag, f"{tag}-backup"], {TAG_LABEL: tag}, made) for tag, made in self.made_s.items()]
        built_on_ours = ["splitbrain-node:child"], {TAG_LABEL: "splitbrain-node:old"}, 10
        others = [built_on_ours, (["splitbrain-node:mine"], None, 10), (None, None, 10)]
        return [{"RepoTags": tags, "Labels": labels, "Created": made} for tags, labels, made in [*ours, *others]]

    def remove_image(self, tag: str) -> None:
        if tag == "splitbrain-node:used":
            raise APIError("conflict: a container is using it")
        del self.made_s[tag]


def test_old_unused_images_are_removed_but_no_tag_of_the_user() -> None:
    images = Images()
    assert remove_superseded(images, "splitbrain-node:now", before_s=50) == ["splitbrain-node:old"]
    assert remove_superseded(images, "splitbrain-node:new", before_s=99) == []
    assert list(images.made_s) == ["splitbrain-node:used", "splitbrain-node:new"]
