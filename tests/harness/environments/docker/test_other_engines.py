"""What the containerd image store and Podman do differently. Clients that imitate them stand in for the engines."""

from __future__ import annotations

import asyncio
import time
from unittest.mock import Mock

import pytest
from docker.errors import APIError

from splitbrain.harness.compose.running.images import _keep_image
from splitbrain.harness.environments.docker.base_image import identify_content
from splitbrain.harness.environments.docker.containers import kill
from splitbrain.harness.environments.docker.environment import remove_run
from splitbrain.harness.errors import EnvironmentFailure


class Engine:
    def __init__(self, client):
        self.client = client

    async def call(self, _, work):
        return work(self.client)


@pytest.fixture
def containerd():
    client = Mock()
    client.api.info.return_value = {"DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]]}
    return client


def test_a_rebuild_changes_the_content_only_with_the_layers_or_the_settings(containerd):
    def identify(image, layer, command):
        containerd.images.get.return_value.attrs = {"Id": image, "RootFS": [layer], "Config": {"Cmd": command}}
        return asyncio.run(identify_content(Engine(containerd), image))

    assert identify("1", "a", "x") == identify("2", "a", "x") not in (identify("3", "b", "x"), identify("4", "a", "y"))


def test_a_built_image_gets_a_tag_that_no_other_build_takes_and_old_ones_lose_it(containerd):
    today = int(time.time() // 86_400)
    tags = ["splitbrain-compose:0123", *(f"splitbrain-compose:kept-{today - age}-0123456789ab" for age in (1, 30))]
    containerd.api.images.return_value = [
        {"Id": "sha256:0123456789ab", "RepoTags": [*tags, "splitbrain-compose:kept-1-mine"]}
    ]
    containerd.images.get.return_value.id = "sha256:abc"
    assert _keep_image(containerd, tags[0]) == containerd.api.tag.call_args.args[0] == "sha256:abc"
    containerd.api.remove_image.assert_called_once_with(tags[2])


def imitate_podman(users):
    """Return a client with these containers, each of which stays as long as the one that uses it."""

    def remove(name, **_):
        if users[name] in users:
            raise EnvironmentFailure(f"{name} has dependent containers")
        del users[name]

    client = Mock()
    details = {"Labels": {"splitbrain.run": "run"}, "ImageID": "image"}
    client.api.containers, client.api.remove_container = lambda **_: [{"Id": name, **details} for name in users], remove
    client.api.networks.return_value, client.api.volumes.return_value = [], {"Volumes": []}
    return Engine(client)


def test_containers_are_removed_after_those_that_use_them():
    users = {"agent": "node", "node": "hook", "hook": None}
    asyncio.run(remove_run(imitate_podman(users), "run"))
    assert users == {}


def test_podman_has_its_own_words_for_a_container_that_has_exited():
    client, state = Mock(), {"Pid": 0, "Status": "exited", "Paused": False, "ExitCode": 1, "FinishedAt": "2026-01-01"}
    client.api.inspect_container.return_value = {"State": state}
    client.api.kill.side_effect = APIError("can only kill running containers. 0a is in state exited")
    assert kill(client, "0a") is False


def test_a_container_that_cannot_be_removed_is_reported():
    with pytest.raises(EnvironmentFailure):
        asyncio.run(remove_run(imitate_podman({"stuck": "stuck", "other": None}), "run"))
