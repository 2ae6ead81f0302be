"""The smoke test step for the adapter's `after_start`, whose first call the step `start` has waited for."""

from __future__ import annotations

from splitbrain.harness.environments.base import Capability, Node
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.smoke_test.cluster import Fixture
from splitbrain.harness.smoke_test.errors import StepFailed
from splitbrain.harness.smoke_test.nodes import require_capability, require_recovery

_POLL_S = 0.1


async def check_start_hook(fixture: Fixture) -> str:
    """Restart the last node, wait for its hook, and call that once more. The fixture's clients are closed."""
    require_capability(fixture, Capability.KILL)
    cluster = fixture.cluster
    node = fixture.test.nodes[-1]
    await cluster.kill(node)
    await cluster.start(node)
    fixture.close()
    await _wait_for_hook(fixture, node)
    await require_recovery(fixture, f"{node} was restarted and its `after_start` had returned")
    if error := await cluster.start_hooks.call_once(node):
        hint = "it must also succeed if its work is done, since a call whose reply was lost is repeated"
        raise StepFailed(f"a second call of `after_start` on {node} {error.description}; {hint}")
    return f"`after_start` succeeded after a restart of {node}, and can be repeated"


async def _wait_for_hook(fixture: Fixture, node: Node) -> None:
    """Wait until the hook has succeeded, or the node has exited."""
    environment = fixture.environment
    limit_s = fixture.system.recovery_timeout_s
    deadline_ns = environment.now_ns() + int(limit_s * 1e9)
    while problem := await fixture.cluster.start_hooks.describe_unfinished():
        if environment.now_ns() >= deadline_ns:
            hint = f"if it needs more than {limit_s:g} s, raise {describe_setting('recovery_timeout')}"
            raise StepFailed(f"after a restart of {node}, {problem}; {hint}")
        await environment.sleep(_POLL_S)
