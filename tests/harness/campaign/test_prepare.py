"""What runs share is made once, before the first of them."""

from __future__ import annotations

import pytest

from splitbrain.harness.campaign import runner
from splitbrain.harness.campaign.runner import build_shared_images
from splitbrain.harness.errors import EnvironmentFailure, UsageError


@pytest.fixture
def made(monkeypatch):
    """The base images on which an image of a node was asked for; `made.failure` is raised instead."""

    class Made(list):
        failure: Exception | None = None

    asked = Made()

    async def node_image(engine, say, base, packages):
        if asked.failure is not None:
            raise asked.failure
        asked.append((base, packages))

    monkeypatch.setattr(runner, "ensure_node_image", node_image)
    monkeypatch.setenv("SPLITBRAIN_BASE_IMAGE", "debian:bookworm")
    return asked


def test_an_image_is_made_once_for_all_systems_with_the_same_packages(made):
    build_shared_images([], print)
    assert made == []
    build_shared_images(["raft", "etcd"], print)
    assert made == [("debian:bookworm", ()), ("debian:bookworm", ("etcd-server",))]


def test_that_it_cannot_be_made_is_said_and_left_for_the_runs_to_say(made):
    made.failure = EnvironmentFailure("docker: build: no space")
    said = []
    build_shared_images(["raft"], said.append)
    assert said == ["cannot build the node image: docker: build: no space"]


def test_that_it_never_can_be_made_is_bad_input(made):
    made.failure = UsageError("no base image")
    with pytest.raises(UsageError):
        build_shared_images(["raft"], print)
