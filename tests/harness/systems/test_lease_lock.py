"""The locks of examples/lease_lock are correct unless their clock goes back."""

from __future__ import annotations

import json
import runpy
from pathlib import Path

import pytest

from splitbrain.harness.environments.local import namespaces
from support.processes.preloaded import run_forked

EXAMPLE = Path(__file__).parents[3] / "examples" / "lease_lock"
SERVER = runpy.run_path(str(EXAMPLE / "server.py"))
LEASE_NS = SERVER["LEASE_US"] * 1000


class Clock:
    now_ns = 10 * LEASE_NS

    def __call__(self):
        return self.now_ns


def test_a_lock_is_held_until_its_owner_releases_it():
    locks = SERVER["Locks"](Clock())
    assert locks.acquire("k", "a")
    assert not locks.acquire("k", "b")
    assert not locks.release("k", "b")
    assert locks.release("k", "a")
    assert locks.acquire("k", "b")


def test_an_expired_lease_is_followed_by_one_with_a_greater_token():
    clock = Clock()
    locks = SERVER["Locks"](clock)
    first = locks.acquire("k", "a")
    clock.now_ns += LEASE_NS
    assert not locks.release("k", "a")
    assert locks.acquire("k", "b") > first


@pytest.mark.slow
def test_a_step_of_the_wall_clock_yields_a_stale_token(tmp_path):
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    faults = ["--clock", "libfaketime", "--nemesis", "clock:step=3600s", "--interval", "1", "--time-limit", "2"]
    command = ["run", "--env", "local", "--nodes", "1", "--system", str(EXAMPLE / "lease_lock.py"), *faults]
    command += ["--directory", str(tmp_path / "run")]
    run_forked(*command, timeout=200)
    results = json.loads((tmp_path / "run" / "results.json").read_text())
    assert results["verdict"] == "invalid", results["reason"]
    assert "which is not greater than" in results["reason"]
