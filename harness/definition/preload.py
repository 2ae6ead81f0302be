"""Which tests write many keys before their first fault (`run.preload`), and how long that may take."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.test import Test
from splitbrain.harness.workloads import WORKLOADS
from splitbrain.harness.workloads.auditable import Auditable

_PERIOD = 4
"""One run in this many of a profile preloads."""

_ALLOWED_S_PER_KEY = 0.25
"""Enough for a slow system to write a key, and to read it through every node."""


def find_preload_obstacle(test: Test) -> str | None:
    """Return why the test's workload cannot preload keys, or None if it can. Imports the workload."""
    workload = WORKLOADS.find(test.workload)
    if not issubclass(workload, Auditable) or not workload.is_auditable:
        return f"the custom workload {workload.name} takes no part in audits"
    if not workload.has_independent_keys:
        return f"the workload {workload.name} has no independent keys"
    return None


def draw_preload(test: Test, possible: Sequence[str], rotation: int, situation: profiles.Situation) -> Test:
    """Return the test of a profile, with a preload if that is due in this `rotation` through the `possible` profiles.

    The profiles take turns, so that even the first rotation has a run with many keys. A run that repeats an
    adapter's own actions always has them, except in the simulator, where they would take minutes.
    """
    suitable = [name for name in possible if name in profiles.POINT_PROFILES and name != profiles.FIRST_START]
    if test.variation is UNSET or test.variation.profile not in suitable:
        return test
    if test.preload is not UNSET or not test.behaviour.preloads or find_preload_obstacle(test):
        return test
    if test.environment == "sim":
        return test
    if repeats_actions(test, situation):
        return replace(test, variation=replace(test.variation, preloads=True))
    turn = rotation + suitable.index(test.variation.profile) + 1
    return replace(test, variation=replace(test.variation, preloads=turn % _PERIOD == 0))


def repeats_actions(test: Test, situation: profiles.Situation) -> bool:
    """Return whether the test sweeps the condition that needs many keys."""
    return test.profile == profiles.ACTIONS and situation.has_conditions and bool(situation.repeatable)


def allow_preload_s(key_count: int) -> float:
    """Return how much longer a run with that many preloaded keys may take before it counts as stuck."""
    return key_count * _ALLOWED_S_PER_KEY
