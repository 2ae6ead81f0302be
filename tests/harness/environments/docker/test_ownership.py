"""What the user has derived from our containers and images inherits their labels, but is never removed."""

import asyncio
import secrets
import subprocess
from unittest.mock import Mock

import pytest

from splitbrain.harness.environments.docker import attach, resources
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.environment import remove_run
from support import ROOT
from support.machines.compose import find_shell_image
from support.machines.leftovers import on_engine


@pytest.mark.docker
def test_a_container_from_a_snapshot_of_a_node_is_kept():
    run = f"splitbrain-test-{secrets.token_hex(4)}"
    base = find_shell_image()
    node = on_engine(lambda client: client.containers.create(base, ["true"], labels=resources.run_labels(run)).id)
    snapshot = on_engine(lambda client: client.api.commit(node)["Id"])
    mine = on_engine(lambda client: client.containers.create(snapshot, name=f"{run}-debug").id)
    try:
        assert asyncio.run(remove_run(DockerEngine(), run)) == "1 container"
        assert on_engine(lambda client: client.api.inspect_container(mine))
    finally:
        on_engine(lambda client: resources.remove_container(client, mine))
        on_engine(lambda client: client.api.remove_image(snapshot, noprune=True))


@pytest.mark.parametrize(("labels", "is_agent_ours"), [({}, False), ({"splitbrain.beside": "earlier"}, True)])
def test_heal_leaves_containers_that_have_taken_the_names_of_an_attached_run(monkeypatch, labels, is_agent_ours):
    monkeypatch.setattr(attach.containers, "inspect_state", lambda client, name: Mock(pid=None))
    client = Mock()
    details = {"agent": {"Config": {"Labels": labels}}, "kv": {"Id": "later", "State": {"Paused": False}}}
    client.api.inspect_container = details.__getitem__
    client.api.containers.return_value = []
    attach.restore(client, "agent", "SB-", "kv", None, was_stopped=True)
    assert client.api.remove_container.called == is_agent_ours
    assert not client.api.restart.called


STAND_IN = """#!/bin/sh
case $1 in
images) printf '%s sha256:ff0123456789ab\\n' ours:1 ours:backup child:1 splitbrain-compose:kept-1-0123456789ab ;;
image) echo ours:1 ;;
rmi) echo "$2" ;;
esac
"""


def test_make_clean_removes_only_our_tags(tmp_path):
    (tmp_path / "docker").write_text(STAND_IN)
    (tmp_path / "docker").chmod(0o755)
    variables = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    removed = subprocess.check_output([ROOT / "scripts/remove-images"], env=variables, text=True, timeout=60)
    assert removed.split() == ["ours:1", "splitbrain-compose:kept-1-0123456789ab"]
