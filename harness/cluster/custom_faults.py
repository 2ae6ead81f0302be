"""Start and stop an adapter's custom faults, and keep track of what each must still undo."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

import msgspec

from splitbrain.harness.cluster.ledger import EXITS, LOGS, RUN_ENDS, ClockError
from splitbrain.harness.cluster.nodes import LiveNodes
from splitbrain.harness.cluster.repetition import Call, Calls, Repetition
from splitbrain.harness.environments.base import Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.faults import SkipFault, has_stop, list_custom_faults

_RETRY_S = 0.5
_POLL_S = 0.02


class FaultSupervisor(Protocol):
    """The services that the nemesis provides to the custom faults that stop and start nodes."""

    def find_holder(self, node: Node) -> str | None:
        """Return the built-in fault that controls the node's processes, if any."""

    def record_shutdown(self, node: Node) -> Callable[[], None]:
        """Note in the undo log that the node is being stopped. Return a function that marks this as undone."""


class _Pending(msgspec.Struct):
    """A fault that must still be stopped at one node. `error` says why that has not succeeded yet."""

    is_stopping: bool = False
    error: str | None = None


class _Hold(msgspec.Struct):
    """A node that `fault` keeps down, or may crash. `mark_started` marks a shutdown as undone in the undo log."""

    fault: str
    mark_started: Callable[[], None] | None = None


class CustomFaults:
    """The custom faults of one run, by name.

    `stop` runs in the background. It may need a node that another fault has killed or paused, and the nemesis must
    remain free to end that fault.
    """

    def __init__(self, cluster: LiveNodes) -> None:
        self.supervisor: FaultSupervisor | None = None
        self._cluster = cluster
        self._environment = cluster.environment
        self._crashing = {name for name, fault in list_custom_faults(cluster.system).items() if fault.may_crash is True}
        self._skewing = {name for name, fault in list_custom_faults(cluster.system).items() if fault.may_skew_clocks}
        self._with_stop = {name for name, fault in list_custom_faults(cluster.system).items() if has_stop(fault)}
        self._holds: dict[Node, _Hold] = {}
        self._hold_counts = Counter[str]()
        self._repetitions: dict[str, Repetition] = {}
        self._worked: set[str] = set()
        self._refusals: dict[str, set[Node]] = {}
        self._pending: dict[tuple[str, Node], _Pending] = {}
        self._failed_calls: set[tuple[str, Node]] = set()
        self._deadline_ns: int | None = None
        """When to stop retrying. It is set once no further fault may start."""

    async def start(self, name: str, node: Node) -> object:
        """Start the fault at the node, and return its evidence as JSON, or the `SkipFault` that it has raised.

        Raises `EnvironmentFailure` if it has no evidence.
        """
        if self._deadline_ns is not None:
            raise EnvironmentFailure("the run is over")
        self._pending[name, node] = _Pending()
        if name in self._skewing:
            self._skewing.remove(name)  # an error of unknown size never ends, so one entry is enough
            self._cluster.ledger.note_wrong_clock(node, ClockError(None), f"{name} may skew clocks", RUN_ENDS)
        if name in self._crashing:
            await self._hold(name, node)
        try:
            result = await self._call(name, "start", node)
        except EnvironmentFailure:
            self._failed_calls.add((name, node))
            raise
        if isinstance(result, SkipFault):
            await self._end(name, node)
        else:
            self._failed_calls.discard((name, node))
            self._worked.add(name)
        return result

    async def try_start(self, name: str, node: Node) -> object:
        """Do what `start` does where the node may refuse, and return an `EnvironmentFailure` instead of raising it."""
        try:
            result = await self.start(name, node)
        except EnvironmentFailure as failure:
            result = failure
        if isinstance(result, SkipFault | EnvironmentFailure):
            self._refusals.setdefault(name, set()).add(node)
        return result

    def repeat(self, name: str, nodes: Sequence[Node]) -> Mapping[Node, Calls]:
        """Begin to call the fault at these nodes in turn, until `stop` is called. Return the counts, which grow."""
        repetition = self._repetitions[name] = Repetition(self._cluster, nodes, partial(self._call_once, name))
        self._environment.spawn(repetition.run())
        return repetition.calls

    async def _call_once(self, name: str, node: Node) -> Call:
        """Start the fault at the node, and stop it."""
        earlier_holds = self._hold_counts[name]
        result = await self.try_start(name, node)
        pending = self._pending.get((name, node))
        if pending is not None:
            pending.is_stopping = True
            await self._stop_with_retries(name, node, pending)
        # A fault with a `stop` may have taken the node out of service, and the node may need time to come back.
        has_disrupted = name in self._with_stop and not isinstance(result, SkipFault | EnvironmentFailure)
        has_held_node = self._hold_counts[name] > earlier_holds
        return Call(result, is_stopped=(name, node) not in self._pending, has_disrupted=has_disrupted or has_held_node)

    def _is_repeating(self, name: str) -> bool:
        return name in self._repetitions and self._repetitions[name].is_running

    def take_refusals(self) -> dict[str, list[Node]]:
        """Return the nodes that have refused `try_start`, for each fault that has never worked, and forget them."""
        refusals = {name: sorted(nodes) for name, nodes in self._refusals.items() if name not in self._worked}
        self._refusals.clear()
        return refusals

    def take_failed_calls(self) -> list[tuple[str, Node]]:
        """Return each fault and node at which `start` has failed and not worked since, and forget them."""
        failed = sorted(self._failed_calls)
        self._failed_calls.clear()
        return failed

    def stop(self, name: str, node: Node) -> None:
        """Begin to stop the fault at the node, if it was started there. Returns immediately."""
        if self._is_repeating(name):
            self._repetitions[name].end()  # it stops its last call itself
        elif (pending := self._pending.get((name, node))) is not None and not pending.is_stopping:
            pending.is_stopping = True
            self._environment.spawn(self._stop_with_retries(name, node, pending))

    def is_stopping(self, name: str) -> bool:
        return any(pending.is_stopping for (fault, _), pending in self._pending.items() if fault == name)

    def find_unfinished_stop(self, name: str) -> str | None:
        """Describe a `stop` that is still under way, or return None. Raises `EnvironmentFailure` if one has failed."""
        if self._is_repeating(name):
            return "its last call has not been stopped"
        entries = {node: pending for (fault, node), pending in self._pending.items() if fault == name}
        if stopping := [node for node, pending in entries.items() if pending.is_stopping]:
            return f"`stop` has not succeeded at {', '.join(stopping)}"
        if entries:
            raise EnvironmentFailure("; ".join(str(pending.error) for pending in entries.values()))
        return None

    async def finish(self, limit_s: float) -> Mapping[str, str]:
        """Stop all faults and refuse new ones, retrying for up to `limit_s`. Return the error of each that remains."""
        self._deadline_ns = self._environment.now_ns() + int(limit_s * 1e9)
        for repetition in self._repetitions.values():
            repetition.end()
        for name, node in list(self._pending):
            self.stop(name, node)
        while self._is_busy:  # each call has its own timeout
            await self._environment.sleep(_POLL_S)
        return {name: str(pending.error) for (name, _), pending in self._pending.items()}

    def reopen(self) -> None:
        """Let faults start again after `finish`, for another round of a scenario or for the audit."""
        self._deadline_ns = None

    @property
    def _is_busy(self) -> bool:
        is_stopping = any(pending.is_stopping for pending in self._pending.values())
        return is_stopping or any(map(self._is_repeating, self._repetitions))

    @property
    def is_any_active(self) -> bool:
        return bool(self._pending) or self._is_busy

    @property
    def held_nodes(self) -> Collection[Node]:
        """The nodes that a fault keeps down, or may crash."""
        return self._holds.keys()

    async def _call(self, name: str, method: str, node: Node) -> object:
        return await self._cluster.programs.call_fault(name, method, node, self.control)

    async def _stop_with_retries(self, name: str, node: Node, pending: _Pending) -> None:
        """Call `stop` until it succeeds or the deadline has passed. Any other fault may be why it fails until then."""
        environment = self._environment
        try:
            while True:
                try:
                    await self._call(name, "stop", node)
                    await self._end(name, node)
                except EnvironmentFailure as failure:
                    pending.error = str(failure)
                else:
                    return
                if self._deadline_ns is not None:  # `stop` may need the nodes that `start` has stopped
                    with suppress(EnvironmentFailure):
                        await environment.on_all(self._list_held(name), self._cluster.start)
                if self._deadline_ns is not None and environment.now_ns() >= self._deadline_ns:
                    return
                await environment.sleep(_RETRY_S)
        finally:
            pending.is_stopping = False

    async def _end(self, name: str, node: Node) -> None:
        """Forget the fault at the node. If that was its last, make all nodes that it holds run again."""
        if not any(fault == name and other != node for fault, other in self._pending):
            await self._environment.on_all(self._list_held(name), self._release)
        del self._pending[name, node]

    # -- the nodes' processes and files

    async def control(self, name: str, node: Node, method: str, *arguments: Any) -> object:  # noqa: ANN401
        """Carry out `NodeLocation.stop` or the like for the named fault. Raises `EnvironmentFailure`."""
        await self._cluster.crash_gate.wait_until_open()
        if not any(fault == name for fault, _ in self._pending):
            raise EnvironmentFailure(f"node.{method}: the fault {name} has ended")
        if method in ("read_file", "write_file"):
            return await getattr(self._cluster.programs, method)(node, *arguments)
        hold = self._holds.get(node)
        holder = hold.fault if hold else self.supervisor and self.supervisor.find_holder(node)
        if method == "start":  # another fault will start the node itself
            return await self._start_node(name, node) if holder in (None, name) else None
        if holder not in (None, name):
            raise EnvironmentFailure(f"node.{method}: the fault {holder} controls {node} just now")
        hold = await self._hold(name, node)
        if method == "kill":
            return f"killed {node}" if await self._cluster.kill(node) else None
        if hold.mark_started is None and self.supervisor is not None:
            hold.mark_started = self.supervisor.record_shutdown(node)
        was_running, was_killed = await self._cluster.stop(node, *arguments)
        if was_killed:
            return f"{node} did not exit within {arguments[0]:g} s of SIGTERM, and was killed"
        return f"stopped {node}" if was_running else None

    async def _hold(self, name: str, node: Node) -> _Hold:
        hold = self._holds.setdefault(node, _Hold(name))
        self._hold_counts[name] += 1
        if name in self._crashing:
            await self._cluster.ledger.excuse(node, (EXITS, LOGS), f"{name} may crash it", until=f"{name} ends")
        return hold

    def _list_held(self, name: str) -> list[Node]:
        return [node for node, hold in self._holds.items() if hold.fault == name]

    async def _start_node(self, name: str, node: Node) -> str | None:
        async with self._cluster.crash_gate.enter():
            was_running = await self._environment.is_running(node)
            await self._cluster.start(node)
        if (hold := self._holds.get(node)) is not None:
            if hold.mark_started is not None:
                hold.mark_started()
            self._holds[node] = _Hold(name)
            if name not in self._crashing:
                del self._holds[node]
        return None if was_running else f"started {node}"

    async def _release(self, node: Node) -> None:
        await self._cluster.crash_gate.wait_until_open()
        name = self._holds[node].fault
        if name in self._crashing:
            if not await self._cluster.statuses([node]):  # it may be about to refuse what `stop` has since repaired
                async with self._cluster.crash_gate.enter():
                    await self._cluster.kill(node)
            await self._cluster.ledger.withdraw(node, f"{name} ends")
        await self._start_node(name, node)
        self._holds.pop(node, None)
