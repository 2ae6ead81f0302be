"""Decides whether a run was damaged by replaying the nodes' records. It never looks at the history or the verdict."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable, Sequence
from enum import StrEnum
from pathlib import Path

from damaged_store.datatypes import Key, State, list_differing_keys
from damaged_store.promises import PROMISES, Deviation, Promise
from damaged_store.replica import PRIMARY, Damage, Entry, Mode, Replica, decode_entry
from damaged_store.wire import Message


class Truth(StrEnum):
    """What really happened in a run."""

    INTACT = "intact"
    """No defect struck, so an invalid verdict is a false alarm."""
    STRUCK = "struck"
    """A defect struck, but may have done nothing that the workload forbids. No verdict counts as wrong."""
    DAMAGED = "damaged"
    """An acknowledged update was harmed, or a node that took updates refuses them for good."""


def read_records(run: Path) -> list[Message]:
    """Return the records in a run directory, one node after another."""
    logs = sorted(run.glob("n*/node.log"))
    lines = [line for log in logs for line in log.read_text().splitlines()]
    return [json.loads(line) for line in lines if line.startswith("{")]


def find_truth(records: Sequence[Message], workload: str) -> Truth:
    """Return the worst that happened, either in a restart of the primary or through an entry of its log."""
    judge = _Judge(records, PROMISES[workload])
    findings = set()
    log: list[Entry] = []
    for record in records:
        if record["event"] == "logged":
            log.append(decode_entry(record["entry"]))
        elif record["event"] == "recovered":
            ids = set(record["ids"])
            recovered = [entry for entry in log if entry.id in ids]
            findings.add(judge.judge_recovery(log, recovered))
            log = recovered
    findings.add(judge.judge_log(log))
    return max(findings, key=list(Truth).index)


class _Judge:
    """Compares replicas with what the nodes have told their clients."""

    def __init__(self, records: Iterable[Message], promise: Promise) -> None:
        self._promise = promise
        self._acknowledged_by: dict[str, str] = {}
        self._delivered: dict[Key, set[object]] = defaultdict(set)
        for record in records:
            if record["event"] == "acknowledged":
                self._acknowledged_by[record["id"]] = record["node"]
                match record["request"]:
                    case ["dequeue", key]:
                        self._delivered[key].add(record["reply"])

    def judge_recovery(self, log: Sequence[Entry], recovered: Sequence[Entry]) -> Truth:
        """Return what the loss of entries in a restart amounts to."""
        lost_ids = {entry.id for entry in log} - {entry.id for entry in recovered}
        owed = list(log)
        # Even a correct store may lose the entry that it was writing.
        if owed and owed[-1].id in lost_ids and not self._has_acknowledged(owed[-1:]):
            owed.pop()
        if len(owed) == len(recovered):
            return Truth.INTACT
        before = Replica(PRIMARY, owed)
        after = Replica(PRIMARY, recovered)
        return Truth.DAMAGED if self._is_harmed(before, after.state) else Truth.STRUCK

    def judge_log(self, log: Sequence[Entry]) -> Truth:
        """Return what the damage in the log, if any, did to the node that it struck."""
        damage = next((entry.damage for entry in log if entry.damage), None)
        if damage is None:
            return Truth.INTACT
        replica = Replica(damage.node or PRIMARY)
        for entry in log:
            replica.apply(entry)
            if not self._promise.is_eventual and self._is_harmed(replica, replica.state):
                return Truth.DAMAGED
            if entry.damage and self._is_service_lost(replica, damage):
                return Truth.DAMAGED
        if self._promise.is_eventual and self._ends_wrong(replica, damage):
            return Truth.DAMAGED
        return Truth.STRUCK

    def _ends_wrong(self, replica: Replica, damage: Damage) -> bool:
        """Return whether the replica differs from the others in the end, or all have a value that cannot have won."""
        intact = Replica(PRIMARY, [entry for entry in replica.log if entry.damage is None])
        if damage.node is not None:
            return bool(list_differing_keys(intact.state, replica.state))
        return self._is_harmed(intact, replica.state)

    def _is_harmed(self, replica: Replica, actual: State) -> bool:
        """Return whether having `actual` instead of the replica's intended state harms an acknowledged update."""
        for key in list_differing_keys(replica.intended, actual):
            deviation = Deviation(key, replica.intended, actual, replica.list_updates(key), self._delivered[key])
            if self._has_acknowledged(self._promise.find_harmed(deviation)):
                return True
        return False

    def _is_service_lost(self, replica: Replica, damage: Damage) -> bool:
        """Return whether the node will refuse updates after it has taken some, or refuse to read acknowledged data."""
        if damage.mode is Mode.READ_ONLY:
            ids = {change.entry.id for change in replica.changes}
            nodes = {node for entry_id, node in self._acknowledged_by.items() if entry_id in ids}
            return bool(nodes) if damage.node is None else damage.node in nodes
        if damage.mode is Mode.UNREADABLE and self._promise.has_reads:
            return any(self._has_acknowledged(replica.list_updates(key)) for key in damage.keys)
        return False

    def _has_acknowledged(self, entries: Iterable[Entry]) -> bool:
        return any(entry.id in self._acknowledged_by for entry in entries)
