"""An operator's action that runs in the background, so that the next steps of a scenario can interrupt it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from msgspec import Struct

from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.nemesis.history import Begun


class BackgroundAction(Struct):
    """What the player and the controller share about the action, from its `start` step until its `stop` step."""

    name: str
    prepare: Callable[[], Awaitable[None]]
    """Is awaited just before the action is applied. A node that was held any earlier would not be ready for it."""
    prepare_undo: Callable[[], Awaitable[None]] | None = None
    """The same for the undo, if that runs in the background too. The controller clears it once it is done."""
    is_disturbed: bool = False
    """Whether a node was held or another fault was active, either of which may explain why a request fails."""
    begun: Begun | None = None
    """What is known about the action as it is applied."""
    completion: Completion | None = None
    is_stopping: bool = False
    """Whether a stop operation of the nemesis runs in the background."""

    async def is_done(self, cluster: Cluster) -> bool:
        """Return whether the calls have returned, the members have changed, and the nodes that it started answer."""
        if self.begun is None or self.completion is None or cluster.members.is_changing:
            return False
        if self.is_stopping or cluster.custom_faults.is_stopping(self.name):
            return False
        applied_s = (self.begun.applied_ns or 0) / 1e9
        started = {down.node for down in cluster.ledger.downtime if down.has_restart and down.end >= applied_s}
        silent = started.difference(await cluster.statuses(sorted(started)))
        return not await cluster.is_any_running(silent)
