"""The one-line descriptions of what simulated programs send."""

from __future__ import annotations

import os
import pickle
import struct
import zlib
from collections import namedtuple

import msgspec
import pytest

from splitbrain.harness.environments.sim.programs.recorder import describe_payload

Vote = namedtuple("Vote", "term node")


def frame(data, layout="<i"):
    return struct.pack(layout, len(data)) + data


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (b'{"a": 1}\r\nnext\n', '{"a": 1} next'),
        (b"PUT /k HTTP/1.1\r\nHost: n1\r\n\r\n[1]", "PUT /k HTTP/1.1 [1]"),
        (b"HTTP/1.1 204 No Content\r\nDate: now\r\n\r\n", "HTTP/1.1 204 No Content"),
        (frame(b"one", ">I") + frame(b"two", ">I"), "one | two"),
        (frame(msgspec.msgpack.encode({"term": 2, "log": [1]}), ">I"), "{term: 2, log: [1]}"),
        (frame(zlib.compress(pickle.dumps({"do": b"\0" + pickle.dumps((1, "x"), 2)}, 2))), "{do: [1, x]}"),
        (pickle.dumps(Vote(3, "n1")), "Vote(3, n1)"),
        (b"\x01\xff\x00RAFT\x00\x02", "9 bytes with RAFT"),
        (b"\x80\x04Nr\xff\xff\xff\x7f.", "9 bytes"),
        (b"x" * 1000, "x" * 237 + "..."),
    ],
    ids=range(10),
)
def test_data_is_described(data, text):
    assert describe_payload(data, len(data)) == text


def test_a_pickle_calls_nothing(tmp_path):
    class Call:
        def __reduce__(self):
            return os.mkdir, (str(tmp_path / "made"),)

    data = pickle.dumps(Call())
    assert describe_payload(data, len(data)).startswith("mkdir(")
    assert list(tmp_path.iterdir()) == []
