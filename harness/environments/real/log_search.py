"""Have the agents search the log files of their nodes for panics and fatal lines; see `agent.log_search`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress

import msgspec

from splitbrain.harness.agent.log_search.stream import SearchedLog
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.systems.base import System

_LIMIT_BEFORE_START_S = 1.0
_LIMIT_S = 8.0
"""With the searcher's margin, this is less than the deadline of a request to an agent."""


class AgentLogSearch:
    """The search of the adapter's logs with these `names`, on each node."""

    def __init__(self, call_agent: AgentCall, system: System, names: Sequence[str]) -> None:
        self._call_agent = call_agent
        self._names = names
        self._omissions: defaultdict[tuple[Node, str], list[str]] = defaultdict(list)
        self._settings = {
            "names": list(names),
            "patterns": list(system.fatal_log_patterns),
            "skips_content": system.service is not None,  # the logs of an installed service are older than the run
        }

    async def prepare_start(self, node: Node) -> None:
        """Search the logs of a node that is about to be started, since many programs then empty their logs."""
        if self._names:
            with suppress(EnvironmentFailure):  # the final result says what was missed
                await self._ask(node, _LIMIT_BEFORE_START_S, is_before_start=True)

    def omit(self, node: Node, name: str, omission: str) -> None:
        """Note that some output has never reached a log."""
        self._omissions[node, name].append(omission)

    async def report(self, node: Node) -> Mapping[str, SearchedLog]:
        """Return the result for all that the node has logged so far."""
        if not self._names:
            return {}
        try:
            reply = await self._ask(node, _LIMIT_S, is_before_start=False)
        except EnvironmentFailure as failure:
            return dict.fromkeys(self._names, SearchedLog(omissions=[str(failure)]))
        logs = msgspec.convert(reply, dict[str, SearchedLog])
        return {name: log.add_omissions(self._omissions[node, name]) for name, log in logs.items()}

    async def _ask(self, node: Node, limit_s: float, is_before_start: bool) -> object:
        return await self._call_agent(
            node, "search_logs", settings=self._settings, limit_s=limit_s, is_before_start=is_before_start
        )
