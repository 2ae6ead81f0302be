"""The step of `splitbrain try` that finds files which nodes share."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from splitbrain import NodeLocation, System
from splitbrain.harness.smoke_test import nodes as steps
from splitbrain.harness.smoke_test.errors import StepFailed


class Roles(System):
    def role_commands(self, node, nodes):
        return {"storage": ["store", "--file=/srv/run/n10/wal"]}


def check_node(name):
    location = NodeLocation(name, "10.0.0.1", 7000, f"/srv/run/{name}", "python")
    environment = SimpleNamespace(find_outside_state=lambda: None, nodes=[name], location=lambda node: location)
    fixture = SimpleNamespace(environment=environment, system=Roles(), began_s=0)
    return asyncio.run(steps.check_data_directory(fixture))


def test_a_directory_whose_name_begins_with_that_of_the_node_is_not_its_own(monkeypatch):
    monkeypatch.setattr(steps, "_find_files_written_since", lambda began_s, paths: paths)
    assert "only to their own" in check_node("n10")
    with pytest.raises(StepFailed, match="n1 writes to /srv/run/n10/wal"):
        check_node("n1")
