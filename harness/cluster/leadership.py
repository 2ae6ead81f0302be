"""Count how often another node took over as the leader, from the statuses that the harness asks for anyway."""

from __future__ import annotations

from collections.abc import Mapping

from splitbrain.harness.environments.base import Node
from splitbrain.harness.systems.base import NodeStatus


class Leadership:
    """A record of a cluster's leaders. `failovers` is a lower bound: a leader that is never asked goes unnoticed."""

    def __init__(self) -> None:
        self.failovers = 0
        self._leader: Node | None = None
        self._term = 0
        self._claimants: set[Node] = set()
        """The nodes whose last answer was that they lead. A deposed leader does so until it learns of its successor."""

    def observe(self, statuses: Mapping[Node, NodeStatus]) -> None:
        """Take note of the answers of some nodes. Neither the first leader nor a re-elected one is a failover."""
        # An adapter may give any value for a term, such as None.
        claims = {node: s.term if isinstance(s.term, int) else 0 for node, s in statuses.items() if s.leads}
        self._claimants -= statuses.keys() - claims.keys()
        for node in sorted(claims, key=claims.__getitem__):
            # Without terms, only the order in which the claims began and ended tells a new leader from a deposed one.
            is_news = node not in self._claimants or self._leader not in self._claimants
            if self._leader is None or claims[node] > self._term or (claims[node] == self._term and is_news):
                if self._leader not in (None, node):
                    self.failovers += 1
                self._leader = node
                self._term = claims[node]
            self._claimants.add(node)
