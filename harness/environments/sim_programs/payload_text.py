"""Describe the bytes that a program sends in one short line, without knowing its protocol."""

from __future__ import annotations

import io
import pickle
import pickletools
import re
import zlib
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Final, NamedTuple

import msgspec

from splitbrain.harness.escape import short

MAX_DECODED_BYTES: Final = 1 << 16
_MAX_LENGTH: Final = 240
_MAX_WORDS_LENGTH: Final = 60
_MAX_ITEMS, _MAX_DEPTH, _MAX_HEX_BYTES = 12, 6, 8
_LENGTH_SIZES: Final = (4, 8, 2)
_HTTP: Final = r"(?s)((?:[A-Z]+ \S+ HTTP/1\.[01]|HTTP/1\.[01] \d{3})[^\r\n]*).*?\r\n\r\n(.*)"
_PICKLE_START: Final = rb"\x80[\x02-\x05]"


def describe_payload(data: bytes, size: int) -> str:
    """Describe `size` bytes that begin with `data`: as text, as decoded values, or else by size and printable parts.

    Frames may begin with their length, be compressed with zlib or gzip, and hold a pickle or MessagePack.
    """
    frames = [_decompress(frame) for frame in _split_frames(data)]
    texts = [_decode(frame, _MAX_DEPTH) for frame in frames[:_MAX_ITEMS]]
    if all(texts):
        return short(" | ".join(filter(None, texts)), _MAX_LENGTH)
    words = b" ".join(re.findall(rb"[ -~]{3,}", b"\0".join(frames))).decode()
    return f"{size:,} bytes" + (f" with {short(words, _MAX_WORDS_LENGTH)}" if words else "")


def _split_frames(data: bytes) -> list[bytes]:
    """Return the frames if the data consists of frames that begin with their length, and otherwise the data."""
    for size in _LENGTH_SIZES:
        for is_big_endian in (True, False):
            frames, start = [], 0
            while length := int.from_bytes(data[start : start + size], "big" if is_big_endian else "little"):
                frames.append(data[start + size : start + size + length])
                start += size + length
            if frames and start == len(data):
                return frames
    return [data]


def _decompress(data: bytes) -> bytes:
    with suppress(zlib.error):
        return zlib.decompressobj(zlib.MAX_WBITS | 32).decompress(data, MAX_DECODED_BYTES) or data
    return data


def _decode(data: bytes, depth: int) -> str | None:
    """Return the data as text, or None if its format is unknown."""
    text = data.decode(errors="replace")
    if http := re.match(_HTTP, text):
        body = data.partition(b"\r\n\r\n")[2]
        return f"{http[1]} {_decode(body, depth - 1) or f'{len(body):,} bytes'}" if body and depth > 0 else http[1]
    if (line := " ".join(text.split())).isprintable() and "\ufffd" not in line:
        return line or None
    # A program may send anything, and the decoders have no common type of error.
    with suppress(Exception):
        if re.match(_PICKLE_START, data):
            return _format(_load_pickle(data), depth)
        if isinstance(value := msgspec.msgpack.decode(data), dict | list):
            return _format(value, depth)
    return None


def _format(value: object, depth: int) -> str:
    """Return a value like `repr` does, but without quotes, and with bytes decoded where that is possible."""
    if isinstance(value, bytes):  # a nested message may follow a byte that gives its type
        nested = depth > 0 and (_decode(value, depth - 1) or (value[1:2] == b"\x80" and _decode(value[1:], depth - 1)))
        return nested or (f"0x{value.hex()}" if 0 < len(value) <= _MAX_HEX_BYTES else f"<{len(value):,} bytes>")
    if isinstance(value, _Instance):
        return f"{type(value).__name__}({_join(iter(value.parts), depth)})"
    if isinstance(value, dict):
        return f"{{{_join((_Field(*item) for item in value.items()), depth)}}}"
    if isinstance(value, _Field):
        return f"{_format(value.name, 0)}: {_format(value.value, depth)}"
    if isinstance(value, list | tuple | set | frozenset):
        return f"[{_join(iter(value), depth)}]"
    return value.__name__ if isinstance(value, type) else str(value)[:_MAX_LENGTH]


def _join(items: Iterator[object], depth: int) -> str:
    texts = [_format(item, depth - 1) for item in islice(items, _MAX_ITEMS if depth > 0 else 0)]
    return ", ".join([*texts, *("..." for _ in islice(items, 1))])[:_MAX_LENGTH]


class _Field(NamedTuple):
    name: object
    value: object


class _Instance:
    """Stands for any object in a pickle. `parts` are the arguments of its class, and its state."""

    parts: list[object]

    def __new__(cls, *arguments: object) -> _Instance:
        instance = super().__new__(cls)
        instance.parts = list(arguments)
        return instance

    def __setstate__(self, state: object) -> None:
        self.parts.append(state)


class _InertUnpickler(pickle.Unpickler):
    """Imports nothing, and calls none of the functions that a pickle names."""

    def find_class(self, module: str, name: str) -> object:
        if (module, name) == ("_codecs", "encode"):  # how protocol 2 stores bytes
            return lambda text, _: text.encode("latin-1")
        return type(name, (_Instance,), {})


def _load_pickle(data: bytes) -> object:
    # The unpickler allocates memory for whatever length or memo index it reads, so these are checked first.
    for opcode, argument, _ in pickletools.genops(data):
        if opcode.name in ("PUT", "LONG_BINPUT", "FRAME") and int(argument or 0) > len(data):
            raise ValueError("the pickle is damaged")
    return _InertUnpickler(io.BytesIO(data)).load()
