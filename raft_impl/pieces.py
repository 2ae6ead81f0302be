"""The encoding of a snapshot, a thousand registers at a time.

Encoding holds Python's global lock. Millions of registers in one call would stop a node for an election timeout,
whichever thread made it.
"""

from collections.abc import Iterator
from itertools import chain, islice

from splitbrain.raft_impl.codec import encode
from splitbrain.raft_impl.types import Snapshot

_REGISTERS = 1000


def pieces_of(snapshot: Snapshot) -> Iterator[bytes]:
    """Yield the bytes of `encode(snapshot)`; in one piece if it is small."""
    state = snapshot.state
    count = len(snapshot.state.registers)
    if count <= _REGISTERS:
        yield encode(snapshot)
        return
    yield _without_last(2, snapshot.index, snapshot.term, snapshot.configuration) + _without_last(2, state.digest)
    yield b"\xde" + count.to_bytes(2, "big") if count < 1 << 16 else b"\xdf" + count.to_bytes(4, "big")  # a map
    keys_and_values = chain.from_iterable(state.registers.items())
    while some := list(islice(keys_and_values, 2 * _REGISTERS)):
        yield encode(some)[1 if len(some) < 16 else 3 :]  # without the header of the array
    yield encode(state.sessions) + encode(snapshot.log_hash)


def _without_last(count: int, *first: object) -> bytes:
    """Return the beginning of a msgpack array in which `count` more items follow these. Nil takes one byte."""
    return encode([*first, *[None] * count])[:-count]
