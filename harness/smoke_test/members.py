"""The smoke test steps that transfer the leadership and replace a member."""

from __future__ import annotations

from splitbrain.harness.cluster.membership import SingleMembers
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.smoke_test.adapter import PROGRAMMING_ERRORS, short_repr
from splitbrain.harness.smoke_test.cluster import Fixture
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed
from splitbrain.harness.smoke_test.nodes import require_recovery, retry_until_served
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.support import describe_missing_methods, find_lacking, list_member_methods

_POLL_S = 0.2
_TRANSFER_S = 10.0
_CONFIRM_MISTAKE_S = 3.0
"""How long a call must keep raising a programming error, which may also come from a cluster without a leader."""


def has_transfer(system: System) -> bool:
    return Capability.TRANSFER not in find_lacking(system)


def has_member_methods(system: System) -> bool:
    """Return whether the adapter supports membership changes, or seems meant to."""
    return Capability.MEMBERSHIP not in find_lacking(system) or bool(list_member_methods(type(system)))


async def _require_possible(fixture: Fixture, capability: Capability) -> None:
    environment = fixture.environment
    if len(environment.nodes) == 1:
        raise NotApplicable("it needs more than one node")
    if capability not in environment.capabilities or capability in await environment.find_obstacles():
        raise NotApplicable(f"this fault is not possible on these nodes of {environment.name}")


async def check_transfer(fixture: Fixture) -> str:
    """Ask the leader to hand over to another node, and check that this node then leads."""
    await _require_possible(fixture, Capability.TRANSFER)
    environment = fixture.environment
    statuses = await fixture.cluster.statuses()
    node = next((node for node, status in statuses.items() if not status.leads), environment.nodes[-1])
    deadline_ns = environment.now_ns() + int(_TRANSFER_S * 1e9)
    while environment.now_ns() < deadline_ns:
        refusal = await fixture.cluster.members.transfer(node)
        await environment.sleep(_POLL_S)
        status = (await fixture.cluster.statuses([node])).get(node)
        if refusal is None and (not fixture.system.has_leader or (status and status.leads)):
            await require_recovery(fixture, f"the transfer to {node}")
            return f"the leader handed over to {node}"
    raise StepFailed(f"{refusal}; it must return True" if refusal else f"`transfer` agreed, but {node} does not lead")


async def check_membership(fixture: Fixture) -> str:
    """Remove the last node, add it as a new member, and check that it has the data. Each call is made twice."""
    if Capability.MEMBERSHIP in find_lacking(fixture.system):
        is_half_done = len(list_member_methods(type(fixture.system))) == 1  # otherwise `lacks` turns the fault off
        raise (StepFailed if is_half_done else NotApplicable)(describe_missing_methods(fixture.system))
    await _require_possible(fixture, Capability.MEMBERSHIP)
    environment = fixture.environment
    members = fixture.cluster.members
    *others, node = environment.nodes
    if isinstance(members, SingleMembers):
        members.repeats_calls = True
    members.change(others, environment.nodes)
    await _wait_for_change(fixture)
    await require_recovery(fixture, f"{node} was removed and added")
    fixture.close()  # the connections to the old member are broken
    if fixture.last_written is not None:
        key, value = fixture.last_written
        actual = await retry_until_served(fixture, lambda: fixture.read_value(node, key, value))
        if actual != value:
            raise StepFailed(f"the new member on {node} read {short_repr(actual)} instead of {value}; has it joined?")
    return f"{node} was removed, and joined again without its data"


def _has_programming_error(fixture: Fixture) -> bool:
    """Return whether the change is stuck on an exception of the adapter that no retry is likely to cure."""
    members = fixture.cluster.members
    if members.failure or not isinstance(members, SingleMembers) or members.call_error is None:
        return False
    return members.call_error.exception in [error.__name__ for error in PROGRAMMING_ERRORS]


async def _wait_for_change(fixture: Fixture) -> None:
    environment = fixture.environment
    members = fixture.cluster.members
    limit_s = fixture.system.recovery_timeout_s
    began_ns = plausible_ns = environment.now_ns()
    while not members.is_complete:
        problem = str(members.failure or members.find_unfinished_change() or "`change_members` does not succeed")
        if not _has_programming_error(fixture):
            plausible_ns = environment.now_ns()
        elif environment.now_ns() > plausible_ns + _CONFIRM_MISTAKE_S * 1e9:
            raise StepFailed(problem)
        if environment.now_ns() > began_ns + limit_s * 1e9:
            hint = "a call must also succeed if its change has been made already"
            raise StepFailed(f"{problem}; {hint}; the limit is {limit_s:g} s ({describe_setting('recovery_timeout')})")
        await environment.sleep(_POLL_S)
