"""Types to bytes and back: commands in the log, messages between nodes, frames between clients and nodes.

On a connection everything travels in frames: a 4-byte big-endian length, then that many bytes of msgpack. Whatever
arrives is untrusted: a function that decodes returns a well-formed value or raises `FrameError`, and nothing else.
"""

from collections.abc import Callable
from typing import TypeVar

import msgspec

from splitbrain.raft_impl.types import (
    AppendEntries,
    Command,
    Configuration,
    Hello,
    Message,
    Reply,
    Request,
    Snapshot,
    Status,
    StatusRequest,
    parse_address,
)

_T = TypeVar("_T")

MAX_FRAME_BYTES = 16 * 1024 * 1024
MAX_NESTING = 64
"""How deeply lists and maps may be nested in a value."""

_CONTAINERS = (list, tuple, dict)

CONFIGURATION_MARK = b"\xc1"
"""The first byte of an entry that holds a configuration. No msgpack starts with it, so no command does either."""

_encoder = msgspec.msgpack.Encoder()
_commands: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)
_configurations = msgspec.msgpack.Decoder(Configuration)
_snapshots = msgspec.msgpack.Decoder(Snapshot)
_messages: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)
_incoming: msgspec.msgpack.Decoder[Hello | Request | StatusRequest] = msgspec.msgpack.Decoder(
    Hello | Request | StatusRequest
)
_answers: msgspec.msgpack.Decoder[Reply | Status] = msgspec.msgpack.Decoder(Reply | Status)


class FrameError(Exception):
    """An error for bytes that are not what they should be. A connection that sent them cannot be used any further."""


encode: Callable[[object], bytes] = _encoder.encode
"""Return the msgpack of any value. Equal values of equal types have equal encodings."""


def frame(value: object) -> bytes:
    """Return the frame that carries `value`."""
    body = _encoder.encode(value)
    return len(body).to_bytes(4, "big") + body


def decode_command(data: bytes) -> Command:
    """Return the command of a log entry."""
    return _decode(_commands, data)


def decode_configuration(data: bytes) -> Configuration:
    """Return the configuration of a log entry that starts with `CONFIGURATION_MARK`."""
    configuration = _decode(_configurations, data[1:])
    try:
        for address in configuration.addresses.values():
            parse_address(address)
    except ValueError as error:
        raise FrameError(str(error)) from error
    return configuration


def decode_snapshot(data: bytes) -> Snapshot:
    """Return an encoded snapshot."""
    return _decode(_snapshots, data)


def decode_message(body: bytes) -> Message:
    """Return a peer's message."""
    message = _decode(_messages, body)
    if isinstance(message, AppendEntries) and message.entries:
        _check_entries(message)
    return message


def decode_incoming(body: bytes) -> Hello | Request | StatusRequest:
    """Return a frame from a client, or the first frame from a peer."""
    return _decode(_incoming, body)


def decode_answer(body: bytes) -> Reply | Status:
    """Return a node's answer to a client."""
    return _decode(_answers, body)


def _decode(decoder: msgspec.msgpack.Decoder[_T], body: bytes) -> _T:
    try:
        return decoder.decode(body)
    except (msgspec.MsgspecError, ValueError, TypeError, OverflowError, RecursionError) as error:
        raise FrameError(str(error)) from error


def _check_entries(message: AppendEntries) -> None:
    """Refuse entries that cannot be part of the sender's log."""
    index = message.prev_index
    term = message.prev_term
    for entry in message.entries:
        index += 1
        if entry.index != index or not term <= entry.term <= message.term:
            raise FrameError(f"entry {entry.term}/{entry.index} cannot follow {term}/{index - 1}")
        if entry.data[:1] == CONFIGURATION_MARK:
            decode_configuration(entry.data)  # raises FrameError here, where it harms nobody
        term = entry.term


def is_nested_too_deeply(value: object) -> bool:
    """Return whether lists and maps in `value` exceed `MAX_NESTING` levels. Uses no recursion itself."""
    if not isinstance(value, _CONTAINERS):
        return False
    level: list[object] = [value]
    for _ in range(MAX_NESTING + 1):
        level = [child for one in level if isinstance(one, _CONTAINERS) for child in _children(one)]
        if not level:
            return False
    return True


def _children(value: list[object] | tuple[object, ...] | dict[object, object]) -> list[object]:
    return [*value.keys(), *value.values()] if isinstance(value, dict) else list(value)


class FrameReader:
    """A reader that splits a stream of bytes into the bodies of frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Return the bodies that `data` completes; raises FrameError if a frame is too large. Linear in the input."""
        buffer = self._buffer
        buffer += data
        bodies: list[bytes] = []
        start = 0
        while len(buffer) - start >= 4:
            length = int.from_bytes(buffer[start : start + 4], "big")
            if length > MAX_FRAME_BYTES:
                raise FrameError(f"a frame of {length} bytes; the limit is {MAX_FRAME_BYTES}")
            if len(buffer) - start - 4 < length:
                break
            bodies.append(bytes(buffer[start + 4 : start + 4 + length]))
            start += 4 + length
        del buffer[:start]
        return bodies
