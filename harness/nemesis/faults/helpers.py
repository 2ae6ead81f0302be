"""The injections of `kill`, `pause` and `partition` with the option `helper=`, which aims them at a helper."""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.agent.measurements import ProcessSample
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.environments.base import Node, PacketFilter
from splitbrain.harness.nemesis.history import HELPER_KILLED, Evidence
from splitbrain.harness.nemesis.injection import (
    Injection,
    Observations,
    describe_missing_filters,
    describe_remaining_filters,
)
from splitbrain.harness.nemesis.targets import ClusterView, NoTargetError


class _ProcessInjection(Injection, frozen=True):
    """An injection into the process of a helper. It has no `nodes`."""

    helper: str

    @property
    def own_nodes(self) -> tuple[Node, ...]:
        return (self.helper,)  # so that no other fault hits the process meanwhile

    def describe(self) -> str:
        return f"the helper {self.helper}"

    def sample(self, observed: Observations) -> ProcessSample:
        return observed.now.helpers.get(self.helper, ProcessSample(is_running=True, is_paused=False))


def require_free(helper: str, view: ClusterView) -> None:
    """Raise `NoTargetError` if another fault controls the helper's process."""
    if helper in view.held:
        raise NoTargetError(f"another fault holds the helper {helper}")


class HelperKilled(_ProcessInjection, frozen=True):
    async def apply(self, cluster: Cluster) -> Mapping[str, bool]:
        return {self.helper: await cluster.helpers.kill(self.helper)}

    async def undo(self, cluster: Cluster) -> None:
        await cluster.helpers.start(self.helper)

    def evidence(self, observed: Observations) -> Evidence | None:
        was_running = (observed.hit or {}).get(self.helper)
        return {HELPER_KILLED: self.helper} if was_running and not self.sample(observed).is_running else None

    def lost(self, observed: Observations) -> str | None:
        return f"restarted from outside the harness: {self.helper}" if self.sample(observed).is_running else None

    def remains(self, observed: Observations) -> str | None:
        return None  # `undo` has waited until the helper is ready


class HelperPaused(_ProcessInjection, frozen=True):
    async def apply(self, cluster: Cluster) -> None:
        await cluster.helpers.pause(self.helper)

    async def undo(self, cluster: Cluster) -> None:
        await cluster.helpers.resume(self.helper)

    def evidence(self, observed: Observations) -> Evidence | None:
        return {"helper_stopped": self.helper} if self.sample(observed).is_paused else None

    def lost(self, observed: Observations) -> str | None:
        return None if self.sample(observed).is_paused else f"no longer paused: {self.helper}"

    def remains(self, observed: Observations) -> str | None:
        return f"still paused: {self.helper}" if self.sample(observed).is_paused else None


class HelperPartition(Injection, frozen=True):
    """A partition between a helper and the `nodes`, which still reach each other."""

    helper: str

    def describe(self) -> str:
        return f"the helper {self.helper} from {', '.join(self.nodes)}"

    async def apply(self, cluster: Cluster) -> None:
        await cluster.helpers.cut([self.helper], self.nodes, self.nodes)

    async def undo(self, cluster: Cluster) -> None:
        await cluster.helpers.heal()

    def evidence(self, observed: Observations) -> Evidence | None:
        """A dropped packet on any node is enough, since some of the nodes may not use the helper."""
        dropped = observed.caught(self.nodes, PacketFilter.CUT_HELPERS)
        return {"helper_packets_dropped": dropped} if dropped and self.lost(observed) is None else None

    def lost(self, observed: Observations) -> str | None:
        return describe_missing_filters(self.nodes, observed.now, PacketFilter.CUT_HELPERS)

    def remains(self, observed: Observations) -> str | None:
        return describe_remaining_filters(observed.now, PacketFilter.CUT_HELPERS)
