"""One node of the store.

    python -m damaged_store.server NODE PORT DATA PRIMARY_ADDRESS DEFECT

The primary orders all updates in a synced log. For each request, a follower fetches the log up to the present, applies
it to its own replica, and answers from that. So the store is linearizable, and a follower's damage shows only there.

Nodes print the records that `truth` reads:

- `logged`: the primary is about to write this entry.
- `recovered`: the primary has started, and found these entries on its disk.
- `acknowledged`: this node has sent a client the reply to an update.
"""

from __future__ import annotations

import json
import os
import select
import socket
import sys
import zlib
from contextlib import suppress

from damaged_store.datatypes import Request, execute, is_update
from damaged_store.defects import DEFECTS, Defect, Moment, Occasion
from damaged_store.replica import PRIMARY, Entry, Replica, decode_entry
from damaged_store.wire import Message, receive, send

COMPACTION_INTERVAL = 10
"""The number of entries between two compactions. They do nothing but give a defect its chance."""
COMPACTING_FOLLOWER = "n3"
FETCH_TIMEOUT_S = 0.2


def record(event: str, **fields: object) -> None:
    print(json.dumps({"event": event, **fields}), flush=True)


def make_id() -> str:
    return os.urandom(8).hex()


def compute_checksum(text: bytes) -> bytes:
    return b"%08x" % zlib.crc32(text)


def sync_directory(path: str) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


class LogFile:
    """The primary's log on disk. Each line has a checksum and an entry."""

    def __init__(self, directory: str, defect: Defect) -> None:
        os.makedirs(directory, exist_ok=True)
        self._file = open(f"{directory}/log", "a+b", buffering=0)  # noqa: SIM115 - open until the process ends
        sync_directory(directory)
        sync_directory(f"{directory}/..")
        self._defect = defect
        self._append_count = 0

    def recover(self) -> list[Entry]:
        """Return the entries before the first torn one, and cut off the rest."""
        self._file.seek(0)
        *lines, _unfinished = self._file.read().split(b"\n")
        entries = []
        size = 0
        for line in lines:
            checksum, _, text = line.partition(b" ")
            if checksum != compute_checksum(text):
                break
            entries.append(decode_entry(json.loads(text)))
            size += len(line) + 1
        self._file.truncate(size)
        os.fsync(self._file.fileno())
        record("recovered", ids=[entry.id for entry in entries])
        return entries

    def append(self, entry: Entry) -> None:
        # The record comes first, so that no crash leaves an entry on the disk that `truth` does not know.
        record("logged", entry=entry)
        text = json.dumps(entry).encode()
        self._append_count += 1
        try:
            self._file.write(b"%s %s\n" % (compute_checksum(text), text))
            if self._append_count % self._defect.sync_interval == 0:
                os.fsync(self._file.fileno())
        except OSError as error:
            if not self._defect.is_error_ignored:
                sys.exit(f"cannot write the log: {error}")


class Primary:
    """The node that has the log, and decides when a defect strikes."""

    def __init__(self, directory: str, defect: Defect) -> None:
        self._defect = defect
        self._file = LogFile(directory, defect)
        self._boot = make_id()
        self._fetched_counts: dict[str, int] = {}
        self.replica = Replica(PRIMARY, self._file.recover())
        self._strike(Moment.RECOVERY, PRIMARY)

    def serve(self, request: Request) -> object:
        if not is_update(request):
            return execute(self.replica.state, request)
        if len(self.replica.log) % COMPACTION_INTERVAL == 0:
            self._strike(Moment.COMPACTION, COMPACTING_FOLLOWER)
        return self._append(Entry(make_id(), request))

    def serve_fetch(self, follower: str, boot: str | None, count: int, update: Request | None) -> Message:
        """Log the follower's update, if any, and return the entries that it lacks.

        The follower has `count` entries, which it fetched during the primary's `boot`.
        """
        has_restarted = boot is None and follower in self._fetched_counts
        if has_restarted:
            self._strike(Moment.CATCH_UP, follower)
        if update is not None:
            self.serve(update)
        self._fetched_counts[follower] = len(self.replica.log)
        # A restart may have lost entries that the follower has, so it must start again.
        first_index = count if boot == self._boot else 0
        return {"boot": self._boot, "entries": self.replica.log[first_index:]}

    def _append(self, entry: Entry) -> object:
        self._file.append(entry)
        return self.replica.apply(entry)

    def _strike(self, moment: Moment, node: str) -> None:
        """Log the defect's damage, if this is its moment."""
        if moment is not self._defect.moment or self._defect.choose_damage is None:
            return
        has_struck = any(entry.damage for entry in self.replica.log)
        if has_struck or not self.replica.changes:
            return
        fetched_count = self._fetched_counts.get(node, 0)
        missed = [change for change in self.replica.changes if change.log_index >= fetched_count]
        damage = self._defect.choose_damage(Occasion(self.replica, missed))
        if damage is None:
            return
        if self._defect.is_at_one_node:
            damage = damage._replace(node=node)
        self._append(Entry(make_id(), damage=damage))


class Follower:
    """A node that keeps its replica in memory."""

    def __init__(self, node: str, primary_address: tuple[str, int]) -> None:
        self.replica = Replica(node)
        self._primary_address = primary_address
        self._connection: socket.socket | None = None
        self._boot: str | None = None
        # If the primary is down, the first request catches up instead.
        with suppress(OSError):
            self._fetch()

    def serve(self, request: Request) -> object:
        if is_update(request):
            return self._fetch(request)
        self._fetch()
        return execute(self.replica.state, request)

    def _fetch(self, update: Request | None = None) -> object:
        """Catch up with the primary, and return this replica's reply to the update, which is the last entry."""
        fetch = {"follower": self.replica.node, "boot": self._boot, "count": len(self.replica.log), "update": update}
        response = self._ask_primary({"fetch": fetch})
        if response["boot"] != self._boot:
            self._boot = response["boot"]
            self.replica = Replica(self.replica.node)
        reply = None
        for fields in response["entries"]:
            reply = self.replica.apply(decode_entry(fields))
        return reply

    def _ask_primary(self, message: Message) -> Message:
        if self._connection is None:
            self._connection = socket.create_connection(self._primary_address, FETCH_TIMEOUT_S)
        try:
            send(self._connection, message)
            return receive(self._connection)
        except OSError:
            # A late response would be mistaken for that of the next request.
            self._connection.close()
            self._connection = None
            raise


def answer(server: Primary | Follower, connection: socket.socket) -> None:
    """Answer one message from a client or a follower."""
    message = receive(connection)
    if "fetch" in message:
        assert isinstance(server, Primary)
        send(connection, server.serve_fetch(**message["fetch"]))
        return
    request = message["request"]
    if server.replica.is_refused(request):
        send(connection, {"error": f"{server.replica.node} cannot serve {request[0]}"})
        return
    reply = server.serve(request)
    send(connection, {"reply": reply})
    if is_update(request):
        record("acknowledged", id=server.replica.log[-1].id, node=server.replica.node, request=request, reply=reply)


def serve_forever(server: Primary | Follower, port: int) -> None:
    listener = socket.create_server(("", port))
    connections: list[socket.socket] = []
    while True:
        readable, _, _ = select.select([listener, *connections], [], [])
        for ready in readable:
            if ready is listener:
                connection, _ = listener.accept()
                connections.append(connection)
                continue
            try:
                answer(server, ready)
            except OSError:
                connections.remove(ready)
                ready.close()


def main() -> None:
    node, port, directory, primary_host, defect = sys.argv[1:]
    if node == PRIMARY:
        serve_forever(Primary(directory, DEFECTS[defect]), int(port))
    else:
        serve_forever(Follower(node, (primary_host, int(port))), int(port))


if __name__ == "__main__":
    main()
