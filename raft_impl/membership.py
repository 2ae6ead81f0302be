"""Cluster membership as part of the log: which configuration counts, and which one follows it (Raft 6).

A change passes through three configurations, each of which must be committed before the next is proposed:

    voters A, planned B                  the members of B that are not in A are learners and catch up
    voters B, outgoing A                 joint: every decision needs both majorities
    voters B

A configuration counts from the moment its entry is appended, committed or not, and stops counting when that entry is
truncated.
"""

from splitbrain.raft_impl.codec import CONFIGURATION_MARK, decode_configuration, encode
from splitbrain.raft_impl.types import Configuration, Entry


def entry_data(configuration: Configuration) -> bytes:
    """Return the data of the entry that holds a configuration."""
    return CONFIGURATION_MARK + encode(configuration)


def change(current: Configuration, voters: tuple[str, ...], addresses: dict[str, str]) -> Configuration:
    """Return the configuration that begins a change to `voters`; the final one if they are the voters already."""
    if set(voters) == set(current.voters):
        return successor(Configuration(current.voters, current.voters, addresses=current.addresses))
    known = current.addresses | {node: address for node, address in addresses.items() if address}
    return Configuration(current.voters, (), voters, {node: known[node] for node in sorted(known)})


def successor(current: Configuration) -> Configuration:
    """Return the configuration that continues the change that `current` is part of."""
    if current.outgoing:
        addresses = {node: address for node, address in current.addresses.items() if node in current.voters}
        return Configuration(current.voters, addresses=addresses)
    return Configuration(current.planned, current.voters, (), current.addresses)


class Configurations:
    """The configurations in one node's log, and the configuration in force before the log begins."""

    def __init__(self, base_index: int, configuration: Configuration) -> None:
        self._held = [(base_index, configuration)]

    @property
    def latest(self) -> Configuration:
        return self._held[-1][1]

    @property
    def latest_index(self) -> int:
        """The index of the latest configuration's entry."""
        return self._held[-1][0]

    def at(self, index: int) -> Configuration:
        """Return the configuration in force once the entry at `index` was appended."""
        return next(configuration for held, configuration in reversed(self._held) if held <= index)

    def since(self, index: int) -> list[Configuration]:
        """Return the configuration at `index` and all later ones."""
        return [self.at(index), *(configuration for held, configuration in self._held if held > index)]

    def add(self, entries: tuple[Entry, ...]) -> bool:
        """Take in appended entries; return whether one of them holds a configuration."""
        count = len(self._held)
        for entry in entries:
            if entry.data[:1] == CONFIGURATION_MARK:
                self._held.append((entry.index, decode_configuration(entry.data)))
        return len(self._held) > count

    def truncate_from(self, index: int) -> bool:
        """Roll back to the last configuration before `index`; return whether that changes anything."""
        count = len(self._held)
        self._held = [self._held[0], *(one for one in self._held[1:] if one[0] < index)]
        return len(self._held) < count

    def compact(self, index: int) -> None:
        """Forget the configurations that were replaced at or before `index`."""
        self._held = [(index, self.at(index)), *(one for one in self._held if one[0] > index)]

    def restart(self, index: int, configuration: Configuration, last_index: int) -> None:
        """Continue after a snapshot that ends at `index`; `last_index` is the end of the log that is left."""
        self._held = [(index, configuration), *(one for one in self._held if index < one[0] <= last_index)]
