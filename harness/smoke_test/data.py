"""The smoke test steps for deletes and large values, which a client need not support."""

from __future__ import annotations

from splitbrain.checkers.history.display import ERASE
from splitbrain.harness.clients.base import Definite
from splitbrain.harness.clients.deletes import REMOVE, ask_for_deletes
from splitbrain.harness.smoke_test.adapter import short_repr
from splitbrain.harness.smoke_test.cluster import Fixture, without_version
from splitbrain.harness.smoke_test.errors import NotApplicable, StepFailed, StepSkipped


async def check_sizes(fixture: Fixture) -> str:
    """Check that every node returns a value of the maximum size intact."""
    _require_built_in_workload(fixture)
    padding = fixture.padding
    if padding is None:
        raise NotApplicable("values are small integers; if the client can store strings, set `max_value_bytes`")
    key = fixture.scratch_key()
    value = padding.find_largest_value()
    try:
        await fixture.call(fixture.test.nodes[0], "write", key, value)
        await _require_everywhere(fixture, key, value, "a `write`")
    except StepFailed as failure:
        hint = "lower `max_value_bytes` if the system cannot store that much"
        raise StepFailed(f"with a value of {padding.max_bytes} bytes, {failure}; {hint}") from failure
    return f"every node returned a value of {padding.max_bytes} bytes"


async def check_erase(fixture: Fixture) -> str:
    """Check that `erase` makes one key absent at every node, and that it can be written again."""
    await _require_method(fixture, ERASE, "key")
    node = fixture.test.nodes[0]
    key = fixture.scratch_key()
    other_key = fixture.new_key()
    await fixture.call(node, "write", key, 1)
    await fixture.call(node, "write", other_key, 2)
    await _require_everywhere(fixture, key, 1, "a `write`")

    await _delete(fixture, ERASE, key)
    await _require_everywhere(fixture, key, None, "`erase`")
    await _require_everywhere(fixture, other_key, 2, "`erase` of another key")
    await fixture.call(node, "write", key, 3)
    await _require_everywhere(fixture, key, 3, "`erase` and a `write`")
    return "an erased key reads as None, and can be written again"


async def check_remove(fixture: Fixture) -> str:
    """Check that `remove` takes just one element from a set."""
    await _require_method(fixture, REMOVE, "key, element")
    node = fixture.test.nodes[0]
    key = fixture.new_key()
    for element in (1, 2):
        await fixture.call(node, "add", key, element)
    await _require_members(fixture, key, [1, 2], "`add` of 1 and 2")
    await _delete(fixture, REMOVE, key, 1)
    await _require_members(fixture, key, [2], "`add` of 1 and 2, and `remove` of 1")
    return "`remove` takes one element from a set"


def _require_built_in_workload(fixture: Fixture) -> None:
    if not fixture.workload.varies_data:
        raise NotApplicable("the custom workload chooses its own data")


async def _require_method(fixture: Fixture, method: str, parameters: str) -> None:
    """Raise `NotApplicable` unless a run would call the method."""
    _require_built_in_workload(fixture)
    if not fixture.system.can_delete:
        raise NotApplicable("`can_delete` is false, so deletes are not tested")
    try:
        client = await fixture.client(fixture.test.nodes[0])
    except Definite as error:
        raise StepSkipped(f"`client` {fixture.describe_error(error)}") from error
    if method in await ask_for_deletes(client):
        fixture.deletes.add(method)
    elif fixture.system.client_process_pool is not None:
        raise NotApplicable(f"to test deletes, list `{method}` in the client's `ready`")
    else:
        raise NotApplicable(
            f"to test deletes, the client's class needs `{method}` with just the parameters ({parameters})"
        )


async def _delete(fixture: Fixture, method: str, *arguments: object) -> None:
    if await fixture.call(fixture.test.nodes[0], method, *arguments) is False:
        raise StepFailed(f"`{method}` returned False, which leaves it indeterminate; return None if it has succeeded")


async def _require_everywhere(fixture: Fixture, key: int, expected: int | None, after: str) -> None:
    for node in fixture.test.nodes:
        actual = await fixture.read_value(node, key, expected)
        if actual != expected:
            raise StepFailed(f"`read` on {node} returned {short_repr(actual)} instead of {expected} after {after}")


async def _require_members(fixture: Fixture, key: int, expected: list[int], after: str) -> None:
    def is_expected(members: object) -> bool:
        return isinstance(members, list | tuple | set | frozenset) and sorted(members, key=repr) == expected

    actual = without_version(await fixture.read_until(fixture.test.nodes[0], "members", key, is_expected))
    if not is_expected(actual):
        raise StepFailed(f"`members` returned {short_repr(actual)} after {after}")
