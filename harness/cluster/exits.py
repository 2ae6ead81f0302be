"""Detect nodes that exit on their own.

Exits are watched throughout, because a later fault may restart such a node, which would hide the crash.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

import msgspec

from splitbrain.harness.agent.causes import find_cause
from splitbrain.harness.agent.measurements import CRASH_SIGNALS, ProcessExit
from splitbrain.harness.environments.base import Machines, Node
from splitbrain.harness.failures.titles import Hide, hide_secrets
from splitbrain.harness.safety.escape import short

_POLL_S = 1.0
_EXTERNAL_EXIT_CAUSES = {
    0: "as it does on SIGTERM or SIGINT",
    254: "as it does if its port or its files cannot be used",
}
"""Exit statuses that point to a cause outside the node. See `System.node_exit_is_failure`."""


class Exit(msgspec.Struct, frozen=True):
    """A node's process exit that the harness did not cause, with bounds on its time in the history."""

    node: Node
    ending: ProcessExit
    earliest_ns: int
    latest_ns: int

    @property
    def is_crash(self) -> bool:
        """Whether the node itself failed, as opposed to its machine or another process ending it."""
        return self.ending.signal is None and self.ending.code not in _EXTERNAL_EXIT_CAUSES

    @property
    def crash_signal(self) -> str | None:
        """The signal, such as SIGSEGV, that the process or the child of its shell got for a bug of its own."""
        return None if self.ending.is_out_of_memory else CRASH_SIGNALS.get(self.ending.code)

    @property
    def equivalent_signal(self) -> str | None:
        """The crash signal, if there was one. A panic or an uncaught exception counts as an abort."""
        return self.crash_signal or (None if self.ending.panic is None else "SIGABRT")

    @property
    def last_lines(self) -> Sequence[str]:
        """The last lines that the node had printed, as far as they are known."""
        return self.ending.last_lines or ((self.ending.words,) if self.ending.words else ())

    @property
    def cause(self) -> str | None:
        """The line that most likely explains the exit."""
        return self.ending.cause or find_cause("\n".join(self.last_lines), self.crash_signal is not None)

    def __str__(self) -> str:
        ending = self.ending
        when = f"at about {self.latest_ns / 1e9:.1f} s"
        if ending.signal is not None:
            return f"{self.node} was ended by {ending.signal} {when}, which splitbrain did not send"
        why = _EXTERNAL_EXIT_CAUSES.get(ending.code, "although no fault explains that")
        output = f": {short(self.cause, 500)}" if self.cause else f"; see {self.node}/node.log"
        return f"{self.node} exited with status {ending.code} {when}, {why}{output}"


async def quote_exit(machines: Machines, node: Node) -> str | None:
    """Return the line that explains why the node has exited; its last line if it runs, or was killed."""
    endings = () if await machines.is_running(node) else await machines.unexpected_exits(node)
    return (endings[-1].cause if endings else None) or await machines.last_log_line(node)


class ExitMonitor:
    """A monitor that collects the exits of an environment's nodes in `seen`."""

    def __init__(self, machines: Machines) -> None:
        self.seen: list[Exit] = []
        self.hide: Hide = str
        """Returns a text without the run's secrets."""
        self._machines = machines
        self._seen_counts: Counter[tuple[Node, int, int]] = Counter()
        self._seen_until_ns: dict[Node, int] = {}
        """The time before which each node has no further exit."""

    async def poll_forever(self) -> None:
        """Poll every second. Real nodes have their own clocks, so an exit is dated by the poll that sees it."""
        while True:
            await self._machines.sleep(_POLL_S)
            await self.poll()

    async def poll(self) -> None:
        """Append the exits since the last poll to `seen`."""
        await self._machines.on_all(self._machines.nodes, self.poll_node)

    async def poll_node(self, node: Node) -> None:
        machines = self._machines
        began_ns = self._machines.now_ns()
        # Exits are told apart by pid and status, since systemd forgets old ones. All containers have pid 0.
        counts: Counter[tuple[Node, int, int]] = Counter()
        for ending in tuple(await machines.unexpected_exits(node)):
            key = node, ending.pid, ending.code
            counts[key] += 1
            if counts[key] > self._seen_counts[key] and ending.words is None and not await machines.is_running(node):
                ending = ending._replace(words=await machines.last_log_line(node))
            if counts[key] > self._seen_counts[key]:  # another poll may have added it meanwhile
                self._seen_counts[key] += 1
                self._append(node, self.hide_secrets(ending))
        self._seen_until_ns[node] = max(began_ns, self._seen_until_ns.get(node, 0))

    def hide_secrets(self, ending: ProcessExit) -> ProcessExit:
        """Return the exit with a report that may become a title."""
        return ending._replace(report=ending.report and hide_secrets(ending.report, self.hide))

    def _append(self, node: Node, ending: ProcessExit) -> None:
        since_ns = self._seen_until_ns.get(node, 0)
        if ending.time_ns:
            self.seen.append(Exit(node, ending, ending.time_ns, ending.time_ns))
            self._seen_until_ns[node] = max(since_ns, ending.time_ns + 1)  # the node's next exit came later
        else:
            self.seen.append(Exit(node, ending, since_ns, self._machines.now_ns()))
