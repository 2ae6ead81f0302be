"""Find, copy, damage and delete the files in a real node's data, through its agent; see `agent.data_files`."""

from __future__ import annotations

import secrets
from collections.abc import Sequence

import msgspec

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.rpc import AgentCall


class NodeDataFiles:
    """The data files of an environment's nodes. Change them only during `NodeLayers.maintenance`."""

    def __init__(self, call_agent: AgentCall, spared: Sequence[str]) -> None:
        """`spared` are the paths of the logs, which no fault may damage."""
        self._call_agent = call_agent
        self._spared = spared

    async def find(self, node: Node, kind: str, pattern: str) -> Sequence[str]:
        """Return the matching files that this kind of damage can hit."""
        names = await self._access(node, "find", kind=kind, pattern=pattern, spared=self._spared)
        return msgspec.convert(names, list[str])

    async def save_copies(self, node: Node, pattern: str) -> None:
        await self._access(node, "save_copies", pattern=pattern)

    async def damage(self, node: Node, kind: str, pattern: str, seed: int) -> str | None:
        """Damage one matching file, and describe the damage; None if there is no such file."""
        reply = await self._access(node, "damage", kind=kind, pattern=pattern, seed=seed, spared=self._spared)
        return msgspec.convert(reply, str | None)

    async def clear(self, node: Node, kept: Sequence[str] = ()) -> int:
        """Delete the node's data, and return the number of files. The directories in `kept` are only emptied."""
        return msgspec.convert(await self._access(node, "clear", kept=kept), int)

    async def _access(self, node: Node, method: str, **arguments: object) -> object:
        # The id lets the agent recognize a retry after a lost reply, so that no file is damaged twice.
        request = secrets.token_hex(8)
        return await self._call_agent(node, "access_data", request=request, method=method, arguments=arguments)
