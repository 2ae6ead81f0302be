"""Whether the harness that created a resource is still running."""

from __future__ import annotations

import dataclasses
import subprocess
import sys

from splitbrain.harness.environments.docker.resources import LABEL, Owner


def test_an_owner_is_restored_from_its_labels() -> None:
    labels = Owner.current().labels()
    assert set(labels) == {f"{LABEL}.{name}" for name in ("host", "boot", "namespace", "pid", "started")}
    assert Owner.from_labels(labels | {"other": "label"}) == Owner.current()


def test_a_running_process_is_not_dead() -> None:
    assert not Owner.current().is_dead()


def test_an_exited_process_is_dead() -> None:
    process = subprocess.Popen([sys.executable, "-c", ""])
    process.wait(timeout=30)
    assert dataclasses.replace(Owner.current(), pid=str(process.pid)).is_dead()


def test_a_reused_pid_is_not_taken_for_the_owner() -> None:
    assert dataclasses.replace(Owner.current(), started="1").is_dead()


def test_processes_of_an_earlier_boot_are_dead() -> None:
    assert dataclasses.replace(Owner.current(), boot="another").is_dead()


def test_a_process_in_another_namespace_is_not_taken_for_dead() -> None:
    """Its pid refers to another process here, or to none."""
    elsewhere = dataclasses.replace(Owner.current(), namespace="pid:[1]", pid="1", started="1")
    assert not elsewhere.is_dead()
    assert dataclasses.replace(elsewhere, boot="another").is_dead()


def test_a_process_on_another_host_is_not_taken_for_dead() -> None:
    elsewhere = dataclasses.replace(Owner.current(), host="elsewhere", boot="another", pid="1")
    assert not elsewhere.is_dead()


def test_resources_without_labels_have_no_dead_owner() -> None:
    assert not Owner.from_labels({}).is_dead()
