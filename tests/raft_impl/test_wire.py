"""Whatever arrives on a connection, from a client or from a peer, the node survives it and can still answer."""

import random
import typing
from zlib import crc32

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.raft_impl import codec
from splitbrain.raft_impl.node import Node, NodeConfig
from splitbrain.raft_impl.requests import OPERATIONS
from splitbrain.raft_impl.storage.memory import MemoryFiles
from splitbrain.raft_impl.types import AppendEntries, Entry, InstallSnapshot, Message, Request

NAMES = ("n1", "n2", "n3")


def new_node(voters=NAMES):
    return Node(NodeConfig("n1", voters, election_ticks=3, heartbeat_ticks=1), MemoryFiles(), random.Random(1))


def drive(node):
    """Carry out everything that the node asks for, down to the bytes that would be sent."""
    replies = []
    while (effects := node.poll()) is not None:
        for _, message in effects.messages:
            codec.frame(message)
        for _, reply in effects.replies:
            codec.frame(reply)
            replies.append(reply)
        if effects.sync:
            node.sync_target()()
            node.synced()
    return replies


def arrive(node, body, peer=None):
    """Handle one frame as a server does; return the replies."""
    try:
        if peer is not None:
            node.receive(peer, codec.decode_message(body))
        else:
            incoming = codec.decode_incoming(body)
            if isinstance(incoming, Request):
                node.request(1, incoming)
    except codec.FrameError:
        return []
    return drive(node)


def leading_alone():
    node = new_node(("n1",))
    while node.core.role != "leader":
        node.tick()
        drive(node)
    return node


numbers = st.integers(0, 30) | st.sampled_from([2**31, 2**62 - 1, 2**62])
entries = st.builds(
    Entry, numbers, numbers, st.binary(max_size=6) | st.binary(max_size=6).map(lambda data: b"\xc1" + data)
)


def messages_of(kind):
    """Return a strategy for well-formed messages of a kind, whatever they say."""
    values = {int: numbers, bool: st.booleans(), bytes: st.binary(max_size=20)}
    fields = {}
    for name, annotation in typing.get_type_hints(kind).items():
        fields[name] = values.get(annotation, st.lists(entries, max_size=3).map(tuple))
    return st.builds(kind, **fields)


messages = st.one_of([messages_of(kind) for kind in typing.get_args(Message)])


def contiguous(prev_index, term, data):
    """Return a request whose entries follow each other, so that it gets past the first check."""
    new = tuple(Entry(term, prev_index + number, one) for number, one in enumerate(data, 1))
    return AppendEntries(term, prev_index, 0 if prev_index == 0 else term, new, prev_index + len(new))


plausible = st.builds(contiguous, st.integers(0, 5), st.integers(1, 9), st.lists(st.binary(max_size=9), max_size=4))


@pytest.mark.slow
@settings(deadline=None, max_examples=300)
@given(st.lists(st.tuples(st.sampled_from(["n2", "n3", "n9"]), messages | plausible), max_size=12))
def test_a_node_survives_any_sequence_of_messages(sequence):
    node = new_node()
    for peer, message in sequence:
        arrive(node, codec.encode(message), peer)
        node.tick()
        drive(node)


@pytest.mark.integration
@settings(deadline=None, max_examples=300)
@given(st.binary(max_size=80), st.sampled_from([None, "n2"]))
def test_a_node_survives_any_bytes(body, peer):
    arrive(new_node(), body, peer)


@pytest.mark.slow
@settings(deadline=None, max_examples=300)
@given(messages | plausible, st.integers(0, 2**32))
def test_a_node_survives_messages_with_flipped_bits(message, seed):
    rng, body = random.Random(seed), bytearray(codec.encode(message))
    for _ in range(rng.randint(1, 3)):
        body[rng.randrange(len(body))] ^= 1 << rng.randrange(8)
    arrive(new_node(), bytes(body), "n2")


scalars = st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats() | st.text() | st.binary()
values = st.recursive(scalars, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(scalars, inner, max_size=3))
operations = st.sampled_from([*OPERATIONS, ""])


@pytest.mark.slow
@settings(deadline=None, max_examples=300)
@given(operations, values, values, values, st.none() | st.integers(0, 2**64 - 1))
def test_a_node_answers_any_request_exactly_once_and_can_restart(op, key, value, old, number):
    node = leading_alone()
    request = {"type": "request", "id": 1, "op": op, "key": key, "value": value, "old": old, "new": value}
    body = msgspec.msgpack.encode(request | {"session": number, "sequence": number})
    try:
        decoded = isinstance(codec.decode_incoming(body), Request)
    except codec.FrameError:
        decoded = False
    replies = arrive(node, body)
    node.tick()
    node.tick()
    replies += drive(node)
    assert len(replies) == decoded
    Node(node.config, node.wal._files, random.Random(1))


def nested(depth, kind):
    """Return a request whose value consists of `depth` lists or maps, one in the other."""
    opening = {"lists": b"\x91", "maps": b"\x81\x01"}[kind]
    head = msgspec.msgpack.encode({"type": "request", "id": 1, "op": "write", "key": "x"})
    return bytes([head[0] + 1]) + head[1:] + b"\xa5value" + opening * depth + b"\x01"


@pytest.mark.parametrize("kind", ["lists", "maps"])
@pytest.mark.parametrize(("depth", "accepted"), [(1, True), (64, True), (65, False), (900, False), (10**5, False)])
def test_a_value_may_be_nested_only_so_deeply(kind, depth, accepted):
    node = leading_alone()
    replies = arrive(node, nested(depth, kind))
    assert [reply.ok for reply in replies] in ([accepted], [])
    if accepted:
        assert node.register.read("x")[1] == 1
    else:
        assert all(reply.error == "bad_request" for reply in replies)


def test_a_committed_entry_that_nobody_can_decode_harms_nobody():
    node = new_node()
    arrive(node, codec.encode(contiguous(0, 1, [b"junk", b"\x95\x02"])), "n2")
    assert node.register.applied == 2
    Node(node.config, node.wal._files, random.Random(1))


def test_a_snapshot_whose_state_makes_no_sense_is_refused_before_it_replaces_anything():
    node = new_node()
    data = codec.encode([5, 1, [["n1"]], b"junk"])
    arrive(node, codec.encode(InstallSnapshot(1, 5, 1, len(data), crc32(data), 0, data)), "n2")
    assert node.core.log.last_index == 0
