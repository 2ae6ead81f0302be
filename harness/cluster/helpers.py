"""Take helpers away from the nodes, and let the nodes exit for that reason.

Many programs exit by design when they lose their coordination service, and rely on being started again. But a node
may also connect to a helper just to push metrics. So only a declared dependency excuses an exit, or even an abort or a
panic. Any other connection is a reason for doubt, and explains no crash. Nothing here excuses a wrong answer.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from splitbrain.harness.agent.link_layer.names import parse_point
from splitbrain.harness.agent.measurements import ProcessSample
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.cluster.ledger import DELIBERATE_SIGNALS, EXITS
from splitbrain.harness.cluster.membership import Members
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.environments.base import Helpers, Node
from splitbrain.harness.environments.points import Disturbance, RequestProxies
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.nodes.timeouts import describe_setting

_AFTERMATH_S = 2.0
"""How long after an outage a node may still exit, because a request times out or it learns of its expired session."""
_POLL_S = 0.2
_REQUEST_POLL_S = 0.02
_REQUEST_WAIT_S = 2.0
"""How long the fault `link` waits for a request."""
_DISTURBANCE_S = 30.0
"""How long a proxy may take to disturb a request, apart from the delay that was asked for."""


class _Outage(NamedTuple):
    """A way in which nodes lose a helper. `reason` has a place for the helper's name, and `until` is its end.

    If the outage `breaks_connections`, an idle node notices that only with its next request. The node's excuse then
    lasts until it has served a client, but at most for the recovery timeout.
    """

    reason: str
    until: str
    breaks_connections: bool = True


_PARTITION = _Outage("it was cut off from the helper {}", "the partition is healed", breaks_connections=False)
_BROKEN_LINK = _Outage("its connection to the helper {} was broken", "it has noticed the broken connection")
_KILL = _Outage("the helper {} was killed", "the helper is back")
_PAUSE = _Outage("the helper {} was paused", "the helper is resumed", breaks_connections=False)
_SHAPING = _Outage("the packets from the helper {} were disturbed", "packets flow normally", breaks_connections=False)


class _Excused(NamedTuple):
    """A node in an outage: how often it had exited before, and the reason of its excuse or doubt about each helper."""

    exit_count: int
    reasons: Mapping[str, str]


class HelperLinks:
    """The links between the nodes and the helpers, if the system has any. Methods raise `EnvironmentFailure`."""

    def __init__(self, nodes: LiveNodes, members: Members) -> None:
        self._nodes = nodes
        self._members = members
        self._excused: dict[_Outage, dict[Node, _Excused]] = {}
        self._targeted: set[str] = set()
        """The helpers whose processes a fault has hit. Only these helpers are observed."""
        self._unsettled_count = 0
        """How many nodes have had an outage, or have exited because of one, in the last `_AFTERMATH_S`."""

    @property
    def _helpers(self) -> Helpers:
        environment = self._nodes.environment
        if environment.helpers is None:
            raise EnvironmentFailure(f"the nodes of {environment.name} have no helpers")
        return environment.helpers

    @property
    def names(self) -> tuple[str, ...]:
        """The helpers that a network fault can separate from the nodes."""
        return self._helpers.list_separable() if self._nodes.environment.helpers else ()

    async def list_used(self) -> tuple[str, ...]:
        """Return the helpers among `names` that some node connects to, or declares as a dependency."""
        dependencies = await self._nodes.on_all(self._nodes.environment.nodes, self._helpers.list_dependencies)
        used = {each.helper for of_node in dependencies.values() for each in of_node}
        return tuple(name for name in self.names if name in used)

    async def sample_processes(self) -> dict[str, ProcessSample]:
        return {name: await self._helpers.find_process(name).sample() for name in sorted(self._targeted)}

    # -- the network

    async def cut(self, helpers: Collection[str], deaf: Collection[Node], mute: Collection[Node]) -> None:
        """See `Helpers.cut`."""
        await self._begin_outage(_PARTITION, helpers, {*deaf, *mute})
        await self._helpers.cut(helpers, deaf, mute)

    async def heal(self) -> None:
        """Restore the links. A node keeps an excuse or a doubt only if it has lost packets of that helper."""
        if self._nodes.environment.helpers is None:
            return
        cut_off = [*self._excused.get(_PARTITION, ())]
        dependencies = await self._nodes.on_all(cut_off, self._helpers.list_dependencies)
        await self._helpers.cut((), (), ())
        missed = {node: [each.helper for each in dependencies[node] if each.dropped] for node in cut_off}
        await self._end_outage(_PARTITION, missed)

    async def shape(self, helpers: Collection[str], traffic: Mapping[Node, Traffic]) -> None:
        """See `Helpers.shape`."""
        await self._begin_outage(_SHAPING, helpers, traffic)
        await self._helpers.shape(helpers, traffic)

    async def end_shaping(self) -> None:
        await self._nodes.environment.shape({})
        await self._end_outage(_SHAPING)

    # -- requests

    async def disturb(
        self, nodes: Sequence[Node], outcome: str, helper: str | None, delay_s: float
    ) -> dict[Node, Disturbance]:
        """Disturb one request of each node, and return the requests. A node that sends none in time is left out."""
        proxies = self._helpers.proxies
        if proxies is None:
            raise EnvironmentFailure("the nodes have no link layer")

        async def disturb_node(node: Node) -> Disturbance | None:
            await proxies.arm(node, outcome, helper, delay_s)
            return await self._wait_for_disturbance(proxies, node, delay_s)

        await self._begin_outage(_BROKEN_LINK, [helper] if helper else self.names, nodes)
        outcomes = await self._nodes.on_all(nodes, disturb_node)
        hits = {node: hit for node, hit in outcomes.items() if hit is not None}
        missed = {node: [point.helper] for node, hit in hits.items() if (point := parse_point(str(hit.point)))}
        await self._end_outage(_BROKEN_LINK, missed)
        return hits

    async def _wait_for_disturbance(self, proxies: RequestProxies, node: Node, delay_s: float) -> Disturbance | None:
        environment = self._nodes.environment
        began_ns = environment.now_ns()
        while (waited_s := (environment.now_ns() - began_ns) / 1e9) < _DISTURBANCE_S + delay_s:
            is_disarmed = waited_s >= _REQUEST_WAIT_S
            if is_disarmed:
                await proxies.disarm(node)
            hit = await proxies.read_disturbance(node)
            if hit.is_done if hit else is_disarmed:
                return hit
            await environment.sleep(_REQUEST_POLL_S)
        raise EnvironmentFailure(f"{node}: the proxy has not finished disturbing a request")

    # -- processes

    async def kill(self, helper: str) -> bool:
        """Kill the helper, and return whether it was running."""
        self._targeted.add(helper)
        await self._begin_outage(_KILL, [helper], self._nodes.environment.nodes)
        return await self._helpers.kill(helper)

    async def start(self, helper: str) -> None:
        """Start a helper that was killed, and wait until it is ready. Its recovery is not under test."""
        environment = self._nodes.environment
        limit_s = self._nodes.system.startup_timeout_s
        await self._helpers.start(helper)
        deadline_ns = environment.now_ns() + int(limit_s * 1e9)
        while not await self._helpers.find_process(helper).is_ready():
            if environment.now_ns() >= deadline_ns:
                hint = f"if it needs longer, raise {describe_setting('startup_timeout')}"
                raise EnvironmentFailure(f"the helper {helper} was not ready {limit_s:g} s after its restart; {hint}")
            await environment.sleep(_POLL_S)
        await self._end_outage(_KILL)

    async def pause(self, helper: str) -> None:
        self._targeted.add(helper)
        await self._begin_outage(_PAUSE, [helper], self._nodes.environment.nodes)
        await self._helpers.find_process(helper).pause()

    async def resume(self, helper: str) -> None:
        await self._helpers.find_process(helper).resume()
        await self._end_outage(_PAUSE)

    async def list_gaps(self) -> list[Gap]:
        """Warn of each helper that was killed or paused, although the nodes do not seem to use it.

        The run is still valid, because a node may also reach a helper through shared files.
        """
        unused = await self._helpers.list_unused() if self._targeted else ()
        problem = "no node has connected to the helper {}, so killing or pausing it may have tested nothing"
        advice = "check that the nodes are configured with its address"
        names = sorted(self._targeted.intersection(unused))
        return [Gap(Effect.WARN, f"service {name}", problem.format(name), advice) for name in names]

    # -- excuses

    async def _begin_outage(self, outage: _Outage, helpers: Collection[str], nodes: Collection[Node]) -> None:
        """Excuse the nodes for losing these helpers, or doubt their exits if they have not declared a helper."""

        async def excuse(node: Node) -> None:
            declared = {each.helper for each in await self._helpers.list_dependencies(node) if each.is_declared}
            reasons = {name: await self._excuse(node, outage, name, name in declared) for name in helpers}
            self._excused.setdefault(outage, {})[node] = _Excused(self._count_exits(node), reasons)

        await self._nodes.on_all(sorted(nodes), excuse)

    async def _excuse(self, node: Node, outage: _Outage, helper: str, is_declared: bool) -> str:
        """Begin the node's excuse, or its doubt, for losing the helper. Return the reason."""
        ledger = self._nodes.ledger
        reason = outage.reason.format(helper)
        if is_declared:
            await ledger.excuse(node, (EXITS,), reason, outage.until, signals=DELIBERATE_SIGNALS)
        else:
            reason += f"; if it needs {helper}, list that in its `depends_on`, and otherwise in `reachable`"
            await ledger.excuse(node, (EXITS,), reason, outage.until, is_certain=False, signals=())
        return reason

    async def _end_outage(self, outage: _Outage, missed: Mapping[Node, Collection[str]] | None = None) -> None:
        """End the excuses soon, and start the nodes that exit until then.

        `missed` has the helpers that each node has really lost. Its excuses about other helpers are deleted.
        """
        ledger = self._nodes.ledger
        for node, excused in self._excused.pop(outage, {}).items():
            unneeded = [name for name in excused.reasons if missed is not None and name not in missed.get(node, ())]
            for helper in unneeded:
                ledger.retract(node, excused.reasons[helper])
            if len(unneeded) < len(excused.reasons):
                await ledger.withdraw(node, outage.until, _AFTERMATH_S)
                self._unsettled_count += 1
                self._nodes.environment.spawn(self._revive(node, outage, excused.exit_count))

    async def finish(self) -> None:
        """Wait until no node has lost a helper, or has exited for that reason, for a moment."""
        while self._unsettled_count:
            await self._nodes.environment.sleep(_POLL_S)

    async def _revive(self, node: Node, outage: _Outage, exit_count: int) -> None:
        """Start the node after each new exit in the aftermath, unless another fault keeps it down."""
        nodes = self._nodes
        environment = nodes.environment
        ended_ns = disturbed_ns = environment.now_ns()
        patience_s = nodes.system.recovery_timeout_s if outage.breaks_connections else 0
        is_unsettled = is_excused = True
        try:
            while is_excused:
                now_ns = environment.now_ns()
                is_patient = now_ns < ended_ns + patience_s * 1e9
                await nodes.exits.poll_node(node)
                previous, exit_count = exit_count, self._count_exits(node)
                if exit_count > previous and not nodes.ledger.is_down(node) and not self._members.is_vacant(node):
                    await nodes.start(node)
                    disturbed_ns = environment.now_ns() if is_patient else disturbed_ns

                was_unsettled, is_unsettled = is_unsettled, now_ns < disturbed_ns + _AFTERMATH_S * 1e9
                self._unsettled_count += is_unsettled - was_unsettled
                has_served = nodes.served_ns.get(node, -1) >= disturbed_ns
                is_excused = is_unsettled or (is_patient and not has_served)
                if outage.breaks_connections:
                    nodes.ledger.prolong(node, outage.until, ended_ns)
                await environment.sleep(_POLL_S)
        finally:
            self._unsettled_count -= is_unsettled

    def _count_exits(self, node: Node) -> int:
        return sum(node_exit.node == node for node_exit in self._nodes.exits.seen)
