"""A snapshot on its way from a leader to a follower, in chunks (Raft 7)."""

from itertools import islice
from zlib import crc32

from splitbrain.raft_impl.codec import FrameError, decode_snapshot
from splitbrain.raft_impl.pieces import pieces_of
from splitbrain.raft_impl.types import InstallSnapshot, Snapshot

MAX_SNAPSHOT_BYTES = 1 << 32
_PIECES_AT_ONCE = 50


class SnapshotChunks:
    """The part of a snapshot that has arrived. A new leader may continue it if its snapshot is byte for byte equal."""

    def __init__(self) -> None:
        self._identity: tuple[int, int, int, int] | None = None
        self._data = bytearray()

    @property
    def received(self) -> int:
        return len(self._data)

    def add(self, message: InstallSnapshot) -> Snapshot | None:
        """Return the snapshot that the chunk completes, or None. A chunk that does not fit is dropped."""
        identity = (message.index, message.index_term, message.size, message.checksum)
        if identity != self._identity:
            self._identity = identity
            self._data.clear()
        if self._is_next(message):
            self._data += message.data
        return self._complete(message) if len(self._data) >= message.size else None

    def _is_next(self, message: InstallSnapshot) -> bool:
        return message.offset == len(self._data) and message.size <= MAX_SNAPSHOT_BYTES

    def _complete(self, message: InstallSnapshot) -> Snapshot | None:
        """Return the decoded snapshot, or None if it was damaged on the way and has to be sent again."""
        data = bytes(self._data)
        self._identity = None
        self._data.clear()
        if crc32(data) != message.checksum:
            return None
        try:
            snapshot = decode_snapshot(data)
        except FrameError:
            return None
        return snapshot if (snapshot.index, snapshot.term) == (message.index, message.index_term) else None


class SnapshotTransfer:
    """One snapshot on its way to one peer. It keeps its own copy, so a newer snapshot does not disturb it."""

    __slots__ = ("_checksum", "_data", "_pieces", "_snapshot", "offset")

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._pieces = pieces_of(snapshot)
        self._data = bytearray()
        self._checksum = 0
        self.offset = 0
        self.prepare()

    def prepare(self) -> bool:
        """Encode some more of the snapshot, and return whether chunks can be sent. Takes milliseconds."""
        pieces = list(islice(self._pieces, _PIECES_AT_ONCE))
        for piece in pieces:
            self._data += piece
            self._checksum = crc32(piece, self._checksum)
        return len(pieces) < _PIECES_AT_ONCE

    @property
    def index(self) -> int:
        return self._snapshot.index

    def chunk(self, term: int, max_bytes: int) -> InstallSnapshot:
        """Return the message with the chunk at `offset`."""
        snapshot = self._snapshot
        data = bytes(self._data[self.offset : self.offset + max_bytes])
        return InstallSnapshot(
            term, snapshot.index, snapshot.term, len(self._data), self._checksum, self.offset, data
        )  # fmt: skip
