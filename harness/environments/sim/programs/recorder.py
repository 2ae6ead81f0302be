"""Add what simulated programs send, receive and print to a recording.

Nothing here draws a random number or schedules an event, so a recorded run has the digest of an ordinary run.
"""

from __future__ import annotations

import io
import pickle
import pickletools
import re
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.harness.environments.base import Node, Pair
from splitbrain.harness.environments.sim.loop import Loop
from splitbrain.harness.environments.sim.network import SimNetwork
from splitbrain.harness.environments.sim.programs.transport import Transport, _End, _Kind, _Segment
from splitbrain.harness.environments.sim.recording import CLIENTS, Message, Recording, Step, StepKind
from splitbrain.harness.safety.escape import short

_MAX_PRINTED_LINES: Final = 20
"""How many lines of one step are kept."""
_CONTROL_SEGMENTS: Final = {"syn": "connection attempt", "refusal": "connection refused", "reset": "connection reset"}

MAX_DECODED_BYTES: Final = 1 << 16
_MAX_LENGTH: Final = 240
_MAX_WORDS_LENGTH: Final = 60
_MAX_ITEMS = 12
_MAX_DEPTH = 6
_MAX_HEX_BYTES = 8
_LENGTH_SIZES: Final = (4, 8, 2)
_HTTP: Final = r"(?s)((?:[A-Z]+ \S+ HTTP/1\.[01]|HTTP/1\.[01] \d{3})[^\r\n]*).*?\r\n\r\n(.*)"
"""The first line of a message, such as `GET /kv HTTP/1.1` or `HTTP/1.1 200 OK`, and its body."""
_PICKLE_START: Final = rb"\x80[\x02-\x05]"


class _Payload(bytes):
    """Bytes that carry their record through the network. Programs get them as plain bytes."""

    message: Message


class _Draft:
    """A message to which the present step may still add, as when it sends the header and the body separately."""

    def __init__(self, message: Message) -> None:
        self.message = message
        self.data = bytearray()
        self.size = 0


class Recorder:
    """A recorder of a run up to the last of `times_ns`. Without any, it records nothing."""

    def __init__(self, loop: Loop, times_ns: Iterable[int] = ()) -> None:
        self.recording = Recording(loop, times_ns)
        self._loop = loop
        self._drafts: dict[object, _Draft] = {}
        self._unlisted: set[Message] = set()
        """Messages whose sending becomes a step only if they are dropped."""
        self._is_running: dict[tuple[Node, str], bool] = {}
        """By node and role, for each program that has been started."""
        self._requests: dict[object, Message] = {}
        """The latest message of a client on each connection."""

    def create_transport(self, network: SimNetwork, seed: int, nodes: Mapping[str, Node]) -> Transport:
        """Return the transport of the run, which costs nothing extra unless the run is recorded."""
        if self.recording.is_over():
            return Transport(self._loop, network, seed, nodes)
        network.on_drop = self.note_drop
        return _RecordedTransport(self, self._loop, network, seed, nodes)

    def close(self) -> None:
        self._finish_drafts()
        self.recording.close()

    def _add(self, node: Node, kind: StepKind, text: str = "", **details: Any) -> None:  # noqa: ANN401 - see `Step`
        if not self.recording.is_over():
            self.recording.steps.append(Step(self._loop.now_ns, node, kind, text, **{"role": "", **details}))

    # -- programs

    def note_start(self, node: Node, role: str) -> None:
        verb = "restarts" if (node, role) in self._is_running else "starts"
        self._is_running[node, role] = True
        self._add(node, "start", f"{role} {verb}".strip(), role="up")

    def note_stop(self, node: Node, role: str, text: str) -> None:
        """Record the end of a role's program. The node is down unless it still runs another."""
        self._is_running[node, role] = False
        is_up = any(is_running for (name, _), is_running in self._is_running.items() if name == node)
        self._add(node, "stop", f"{role} {text}".strip(), role="up" if is_up else "down")

    def note_power_failure(self, node: Node) -> None:
        self._add(node, "stop", "loses power, and with it what it has not synced", role="down")

    def note_inputs(self, node: Node, inputs: Iterable[tuple[object, ...]]) -> None:
        """Record the messages with which a program begins a step."""
        if self.recording.is_over():
            return
        self._finish_drafts()
        for payload in (item for event in inputs for item in event if isinstance(item, _Payload)):
            self.note_receipt(node, payload.message)

    def note_line(self, node: Node, text: str) -> None:
        """Record a printed line as an effect of the node's present step."""
        if node == CLIENTS or self.recording.is_over():
            return
        steps = self.recording.steps
        last = steps[-1] if steps else None
        if last is None or (last.node, last.time_ns) != (node, self._loop.now_ns) or last.kind in ("send", "stop"):
            self._add(node, "local", effects=(text,))
        else:  # of many lines, keep the first and the last, which is the error in a traceback
            kept = last.effects if len(last.effects) < _MAX_PRINTED_LINES else (*last.effects[:-2], "...")
            steps[-1] = replace(last, effects=(*kept, text))

    # -- messages

    def note_send(self, link: Pair, channel: object, name: str, data: bytes, is_reliable: bool) -> bytes:
        """Record data, and return what to send in its place. Both directions of a connection have one `channel`."""
        if self.recording.is_over():
            return data
        draft = self._drafts.get((link, channel)) if is_reliable and data else None
        if draft is None or draft.message.sent_ns != self._loop.now_ns:
            draft = _Draft(Message(*link, name, "", self._loop.now_ns, is_reliable=is_reliable))
            if (replaced := self._drafts.get((link, channel))) is not None:
                self._finish(replaced)
            self._drafts[link, channel] = draft
            self._add_message(draft.message, channel)
        draft.data += data[: MAX_DECODED_BYTES - len(draft.data)]
        draft.size += len(data)
        payload = _Payload(data)
        payload.message = draft.message
        return payload

    def _add_message(self, message: Message, channel: object) -> None:
        if message.source == CLIENTS:
            self._requests[channel] = message
        elif message.destination == CLIENTS and (request := self._requests.get(channel)) is not None:
            message.request = request
            request.reply = request.reply or message
        if message.source == CLIENTS or message.name == _CONTROL_SEGMENTS["syn"]:
            self._unlisted.add(message)
        else:
            self._add(message.source, "send", message=message)

    def _finish_drafts(self) -> None:
        for draft in self._drafts.values():
            self._finish(draft)
        self._drafts.clear()

    def _finish(self, draft: _Draft) -> None:
        if draft.size:
            draft.message.fields = describe_payload(bytes(draft.data), draft.size)

    def note_drop(self, payload: bytes, reason: str) -> None:
        if isinstance(payload, _Payload) and not self.recording.is_over():
            payload.message.drops.append(reason)
            if payload.message in self._unlisted:
                self._unlisted.remove(payload.message)
                self._add(payload.message.source, "send", message=payload.message)

    def note_receipt(self, node: Node, message: Message) -> None:
        """Record that a message has reached its program. TCP delivers a message once, though maybe in parts."""
        if self.recording.is_over() or (message.is_reliable and message.deliveries):
            return
        message.deliveries += 1
        self._unlisted.discard(message)
        if node != CLIENTS and (message.name != _CONTROL_SEGMENTS["syn"] or message.drops):
            self._add(node, "receive", message=message, is_duplicate=message.deliveries > 1)


class _RecordedTransport(Transport):
    def __init__(
        self, recorder: Recorder, loop: Loop, network: SimNetwork, seed: int, nodes: Mapping[str, Node]
    ) -> None:
        super().__init__(loop, network, seed, nodes)
        self._recorder = recorder

    def _send_packet(self, link: Pair, arrive: Callable[[Any], Any], packet: object, after_ns: int = 0) -> int:
        if isinstance(packet, bytes):
            packet = self._recorder.note_send(link, frozenset(link), "UDP", packet, is_reliable=False)
        return super()._send_packet(link, arrive, packet, after_ns)

    def _send(self, end: _End, kind: _Kind, data: bytes = b"") -> None:
        is_noticed = kind != "reset" or (end.peer is not None and end.peer.owner is not None)
        if not end.is_reset and is_noticed and (name := "TCP" if kind == "data" else _CONTROL_SEGMENTS.get(kind)):
            data = self._recorder.note_send(end.link, frozenset((end.local, end.remote)), name, data, is_reliable=True)
        super()._send(end, kind, data)

    def _admit(self, link: Pair, deliver: Callable[[bytes], None], data: bytes) -> bool:
        is_admitted = super()._admit(link, deliver, data)
        if not is_admitted and link[0] == CLIENTS:
            self._recorder.note_drop(data, "cut off from clients")
        return is_admitted

    def _deliver(self, end: _End, segment: _Segment) -> None:
        if isinstance(segment.data, _Payload) and segment.kind != "data":  # the kernel handles these
            self._recorder.note_receipt(end.link[0], segment.data.message)
        super()._deliver(end, segment)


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
            frames = []
            start = 0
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
    line = " ".join(text.split())
    if line.isprintable() and "\ufffd" not in line:
        return line or None
    # A program may send anything, and the decoders have no common type of error.
    with suppress(Exception):
        if re.match(_PICKLE_START, data):
            return _format(_load_pickle(data), depth)
        value = msgspec.msgpack.decode(data)
        if isinstance(value, dict | list):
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
    """A placeholder for any object in a pickle. `parts` are the arguments of its class, and its state."""

    parts: list[object]

    def __new__(cls, *arguments: object) -> _Instance:
        instance = super().__new__(cls)
        instance.parts = list(arguments)
        return instance

    def __setstate__(self, state: object) -> None:
        self.parts.append(state)


class _InertUnpickler(pickle.Unpickler):
    """An unpickler that imports nothing, and calls none of the functions that a pickle names."""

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
