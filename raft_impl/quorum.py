"""Quorum arithmetic over a set of voters, and over the two sets of a joint configuration (Raft 6)."""

from collections.abc import Collection, Mapping
from enum import Enum
from typing import Protocol


class VoteResult(Enum):
    """The state of an election."""

    WON = "won"
    LOST = "lost"
    PENDING = "pending"


class Quorum(Protocol):
    """A quorum, which answers the three questions that Raft asks about agreement."""

    def includes(self, nodes: Collection[str]) -> bool:
        """Return whether `nodes` contain a quorum."""

    def decide(self, votes: Mapping[str, bool]) -> VoteResult:
        """Return the state of an election, given the votes received so far."""

    def reached(self, position: Mapping[str, int]) -> int:
        """Return the largest number that a quorum has reached. A voter missing from `position` is at 0."""


class Majority:
    """A quorum of more than half of `voters`. Each question costs O(voters), or O(voters log voters) for `reached`."""

    def __init__(self, voters: tuple[str, ...]) -> None:
        self.voters = voters
        self.size = self._size(len(voters))

    def _size(self, count: int) -> int:
        return count // 2 + 1

    def includes(self, nodes: Collection[str]) -> bool:
        return sum(voter in nodes for voter in self.voters) >= self.size

    def decide(self, votes: Mapping[str, bool]) -> VoteResult:
        granted = sum(votes.get(voter, False) for voter in self.voters)
        if granted >= self.size:
            return VoteResult.WON
        refused = sum(not votes.get(voter, True) for voter in self.voters)
        return VoteResult.LOST if refused > len(self.voters) - self.size else VoteResult.PENDING

    def reached(self, position: Mapping[str, int]) -> int:
        positions = [position.get(voter, 0) for voter in self.voters]
        positions.sort()
        return positions[-self.size]


class JointMajority:
    """A majority of the incoming voters and a majority of the outgoing voters."""

    def __init__(self, incoming: Majority, outgoing: Majority) -> None:
        self._both = (incoming, outgoing)

    def includes(self, nodes: Collection[str]) -> bool:
        return all(majority.includes(nodes) for majority in self._both)

    def decide(self, votes: Mapping[str, bool]) -> VoteResult:
        results = {majority.decide(votes) for majority in self._both}
        if results == {VoteResult.WON}:
            return VoteResult.WON
        return VoteResult.LOST if VoteResult.LOST in results else VoteResult.PENDING

    def reached(self, position: Mapping[str, int]) -> int:
        return min(majority.reached(position) for majority in self._both)
