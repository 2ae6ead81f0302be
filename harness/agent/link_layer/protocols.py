"""Name the requests of HTTP/1, RESP (Redis) and PostgreSQL, and read from a reply whether its request took effect.

Nothing is framed. A request is what the node sends after the helper has last spoken, and only the first chunk of a
request or of a reply is read. Names leave out what differs between similar requests. Names and summaries are stored
with the run, so they also leave out values and credentials.

The name of a request has these parts, where `#` stands for numbers and random words:

- In HTTP/1, it has the method, the path, the keys of the query, and any condition such as `if-none-match`.
- In RESP, it has the commands and the first key.
- In PostgreSQL, it has the verb, the table and a checksum of the statement. A commit is named after its last write.
- In any other protocol, and in TLS, it has only the size.
"""

from __future__ import annotations

import re
import zlib
from abc import ABC, abstractmethod
from collections.abc import Iterator
from typing import NamedTuple

from .names import READ_MARK, name_by_size

HEAD_BYTES = 16_384
"""How much of a chunk is read."""

_MAX_NAME_LENGTH = 120
_VARYING_WORD = r"[A-Za-z0-9]*\d[A-Za-z0-9]*|[A-Z]{12,}"
_HEX_WITHOUT_DIGIT = r"(?<=#-)[a-f]{4,}\b|\b[a-f]{4,}(?=-#)"
_RUN_OF_WORDS = r"#(?:[-_:]?#)+"
_UNPRINTABLE = r"[^ -~]+"


class Request(NamedTuple):
    """A request. Its `name` is the same for similar requests, and its `summary` shows this particular request.

    If it `awaits_consent`, the node sends the rest only after an interim reply.
    """

    name: str
    summary: str
    awaits_consent: bool = False


class Protocol(ABC):
    """The protocol of one connection."""

    @abstractmethod
    def read_request(self, head: bytes) -> Request | None:
        """Return the request that begins with these bytes; None if they are no request that is worth a point."""

    @abstractmethod
    def shows_effect(self, head: bytes) -> bool:
        """Return whether the reply that begins with these bytes says that the last request has succeeded."""

    @abstractmethod
    def summarize_reply(self, head: bytes) -> str:
        """Return the status of the reply that begins with these bytes."""

    def is_interim(self, head: bytes) -> bool:
        """Return whether these bytes of the helper only precede its reply."""
        return False


def detect_protocol(head: bytes) -> Protocol | None:
    """Return the protocol of a connection, given its first request; None if that only asks for encryption."""
    if head in _Postgres.ENCRYPTION_REQUESTS:
        return None
    if re.match(_Http.REQUEST_LINE, head):
        return _Http()
    if re.match(_Resp.COMMAND, head):
        return _Resp()
    return _Postgres() if head[4:7] == _Postgres.VERSION_3 else Opaque()


def generalize(text: str) -> str:
    """Return the text with `#` in place of each word that has a digit or looks random, such as a UUID."""
    text = re.sub(_HEX_WITHOUT_DIGIT, "#", re.sub(_VARYING_WORD, "#", text))
    return re.sub(_RUN_OF_WORDS, "#", text)


def _clean(text: str) -> str:
    return re.sub(_UNPRINTABLE, "?", text[:_MAX_NAME_LENGTH])


def _read_first_line(head: bytes) -> str:
    return _clean(head.partition(b"\r\n")[0].decode("latin-1"))


class Opaque(Protocol):
    """TLS, or a protocol that is not known. Any request may write, and any reply may mean success."""

    def read_request(self, head: bytes) -> Request:
        return Request(name_by_size(len(head)), f"{len(head)} bytes")

    def shows_effect(self, head: bytes) -> bool:
        return True

    def summarize_reply(self, head: bytes) -> str:
        return f"{len(head)} bytes"


class _Http(Protocol):
    REQUEST_LINE = rb"([A-Z]{3,9}) (?:https?://[^/ ]+)?(/[^ ?]*)\??(\S*) HTTP/1\.[01]\r\n"
    _CONDITION = rb"\r\n(if-(?:none-)?match):"
    _SUCCESS = rb"HTTP/1\.[01] [23]"
    _INTERIM = rb"(?s)HTTP/1\.[01] 10[02-9].*?\r\n\r\n"
    _READS = ("GET", "HEAD", "OPTIONS")

    def read_request(self, head: bytes) -> Request | None:
        match = re.match(self.REQUEST_LINE, head)
        if match is None:
            return None
        method, path, query = (part.decode("latin-1") for part in match.groups())
        headers, _, body = head.partition(b"\r\n\r\n")
        headers = headers.lower()

        name = f"{method} {generalize(path)}"
        if query:
            name += "?" + "&".join(sorted({generalize(item.partition("=")[0]) for item in query.split("&")}))
        name = _clean(name)
        if method in self._READS:
            name += READ_MARK
        elif condition := re.search(self._CONDITION, headers):
            name += f" ({condition[1].decode()})"
        awaits_consent = not body and b"\r\nexpect: 100-continue" in headers
        return Request(name, _clean(f"{method} {path}"), awaits_consent)

    def shows_effect(self, head: bytes) -> bool:
        return re.match(self._SUCCESS, self._skip_interim(head)) is not None

    def summarize_reply(self, head: bytes) -> str:
        return _read_first_line(self._skip_interim(head))

    def is_interim(self, head: bytes) -> bool:
        return not self._skip_interim(head)

    def _skip_interim(self, head: bytes) -> bytes:
        interim = re.match(self._INTERIM, head)
        return head[interim.end() :] if interim else head


class _Resp(Protocol):
    COMMAND = rb"\*\d+\r\n\$\d+\r\n([A-Za-z][A-Za-z._]{0,30})\r\n(?:\$\d+\r\n([!-~]{0,80}))?"
    _NOTHING = (b"$-1\r\n", b"*-1\r\n", b"_\r\n", b"*0\r\n")
    _SCRIPTS = frozenset({"EVAL", "EVALSHA", "FCALL"})
    _WITHOUT_KEY = frozenset({"AUTH", "HELLO", "EVAL", "PING", "ECHO"})
    _READS = frozenset(
        """AUTH CLIENT CLUSTER COMMAND DBSIZE ECHO EVAL_RO EVALSHA_RO EXISTS FCALL_RO GET GETRANGE HELLO HEXISTS HGET
        HGETALL HKEYS HLEN HMGET HSCAN HVALS INFO KEYS LINDEX LLEN LPOS LRANGE MGET PING PSUBSCRIBE PTTL READONLY ROLE
        SCAN SCARD SELECT SISMEMBER SMEMBERS SSCAN STRLEN SUBSCRIBE TIME TTL TYPE UNSUBSCRIBE UNWATCH WATCH XINFO XLEN
        XPENDING XRANGE XREAD XREVRANGE ZCARD ZCOUNT ZRANGE ZRANGEBYSCORE ZRANK ZREVRANGE ZSCAN ZSCORE""".split()  # noqa: SIM905
    )
    _BRACKETS = frozenset({"MULTI", "EXEC"})

    def __init__(self) -> None:
        self._verbs: list[str] = []

    def read_request(self, head: bytes) -> Request | None:
        if not re.match(self.COMMAND, head):
            return None
        commands = [(verb.decode().upper(), key.decode()) for verb, key in re.findall(self.COMMAND, head)]
        self._verbs = list(dict.fromkeys(verb for verb, _ in commands))
        keyed = ((verb, key) for verb, key in commands if key and verb not in self._WITHOUT_KEY)
        verb, key = next(keyed, ("", ""))
        # The checksum of a script is all that tells it from other scripts.
        shape = key[:6] if verb.startswith("EVALSHA") else generalize(key)
        if shape.startswith("/"):  # `SET /jobs` would pass for an HTTP request, and be answered with the status 500
            shape = f'"{shape}"'
        verbs = " ".join(self._verbs)
        mark = READ_MARK if self._READS.issuperset(set(self._verbs) - self._BRACKETS or self._verbs) else ""
        return Request(_clean(f"{verbs} {shape}".strip()) + mark, _clean(f"{verbs} {key}".strip()))

    def shows_effect(self, head: bytes) -> bool:
        if head.startswith((b"-", b"!")):
            return False
        # An empty reply, as to the poll of an empty queue, means that nothing has changed. But a script may be silent.
        return head not in self._NOTHING or not self._SCRIPTS.isdisjoint(self._verbs)

    def summarize_reply(self, head: bytes) -> str:
        return _read_first_line(head)


class _Postgres(Protocol):
    """See the chapter "Frontend/Backend Protocol" of PostgreSQL's manual."""

    ENCRYPTION_REQUESTS = (bytes.fromhex("00000008 04d2162f"), bytes.fromhex("00000008 04d21630"))
    VERSION_3 = b"\0\3\0"
    _MAX_STATEMENTS = 1000
    _MAX_STATEMENT_BYTES = 2000
    _LITERAL = r"(?s)'[^']*(?:'|$)|/\*.*?\*/|--[^\n]*"
    _WRITE = r"(?i)\b(INSERT|MERGE|DELETE|(?<!FOR )(?<!KEY )UPDATE)\b(?: INTO| FROM| ONLY)* ([\w.\"]+)"
    _CALL = r"(?i)(?:SELECT(?: \* FROM)?|CALL) ((?!pg_catalog|count|max|min|current_)[\w.\"]+) ?\("
    _TABLE = r"(?i)\bFROM ([\w.\"]+)"
    _VARYING_PART = r"(?i)\b(?:WHERE|VALUES)\b"
    _READS = frozenset({"SELECT", "WITH", "SHOW", "SET", "RESET", "DISCARD", "DEALLOCATE", "LISTEN", "FETCH"})
    _BRACKETS = frozenset({"BEGIN", "START", "COMMIT", "END", "ROLLBACK", "SAVEPOINT", "RELEASE"})
    _NO_ROWS = r"(INSERT 0|UPDATE|DELETE|MERGE) 0"

    def __init__(self) -> None:
        self._has_started = False
        self._prepared: dict[bytes, bytes] = {}
        self._last_write: str | None = None
        """The last write of the open transaction that has changed something."""
        self._write: str | None = None
        """The write of the current request."""

    def read_request(self, head: bytes) -> Request | None:
        self._write = None
        if not self._has_started:
            self._has_started = True
            return Request("connect" + READ_MARK, "connect")
        requests = [self._read_statement(statement) for statement in self._list_statements(head)]
        writes = [request for request in requests if not request.name.endswith(READ_MARK)]
        return next(reversed(writes or requests), None)

    def _list_statements(self, head: bytes) -> Iterator[str]:
        """Yield the statements that the messages execute, without their literals."""
        for kind, body in _split_messages(head):
            first, second, *_ = (*body.split(b"\0", 2), b"")
            if kind == b"P":
                if len(self._prepared) >= self._MAX_STATEMENTS:
                    del self._prepared[next(iter(self._prepared))]
                self._prepared[first[:100]] = second[: self._MAX_STATEMENT_BYTES]
            elif kind in (b"Q", b"B"):
                text = first if kind == b"Q" else self._prepared.get(second[:100], b"")
                statements = re.sub(self._LITERAL, " ", text.decode(errors="replace")).split(";")
                yield from filter(None, (" ".join(statement.split()) for statement in statements))

    def _read_statement(self, sql: str) -> Request:
        verb = _clean(sql.partition(" ")[0].upper())
        if verb in self._BRACKETS:
            return self._read_bracket(verb, sql)
        # Lists of parameters vary in length, so they are not part of the checksum.
        beginning = re.split(self._VARYING_PART, sql, maxsplit=1)[0]
        checksum = f"~{zlib.crc32(generalize(beginning).encode()) % 4096:03x}"
        summary = _clean(beginning.strip())
        if write := re.search(self._WRITE, sql):
            self._write = _clean(f"{write[1].upper()} {generalize(write[2])} {checksum}")
        elif call := re.match(self._CALL, sql):  # a function may write
            self._write = _clean(f"{verb} {generalize(call[1])}() {checksum}")
        elif verb not in self._READS:
            self._write = f"{verb} {checksum}"
        else:
            table = re.search(self._TABLE, sql)
            words = [verb, generalize(table[1]), checksum] if table else [verb, checksum]
            return Request(_clean(" ".join(words)) + READ_MARK, summary)
        return Request(self._write, summary)

    def _read_bracket(self, verb: str, sql: str) -> Request:
        """Name a statement that begins or ends a transaction. All commits look alike, so add the last write."""
        last_write = self._write or self._last_write
        if verb in ("SAVEPOINT", "RELEASE") or " TO " in sql.upper():
            return Request(verb + READ_MARK, verb)
        self._write = self._last_write = None
        if verb in ("COMMIT", "END") and last_write:
            return Request(f"COMMIT ({last_write})", verb)
        return Request(verb + READ_MARK, verb)

    def shows_effect(self, head: bytes) -> bool:
        """Also note the write, if it has changed something."""
        status = self.summarize_reply(head)
        if status.startswith(("ERROR", "ROLLBACK")) or re.fullmatch(self._NO_ROWS, status):
            return False
        self._last_write = self._write or self._last_write
        return True

    def summarize_reply(self, head: bytes) -> str:
        """Return the code of an error, or else the tag of the last command that is complete."""
        status = f"{len(head)} bytes"
        for kind, body in _split_messages(head):
            if kind == b"E":
                code = re.search(rb"\0C(\w{5})\0", body)
                return f"ERROR {code[1].decode()}" if code else "ERROR"
            if kind == b"C":
                status = _clean(body.rstrip(b"\0").decode("latin-1"))
        return status


def _split_messages(head: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the type and the body of each of PostgreSQL's messages. The last body may be incomplete."""
    start = 0
    while start + 5 <= len(head):
        end = start + 1 + max(4, int.from_bytes(head[start + 1 : start + 5]))
        yield head[start : start + 1], head[start + 5 : end]
        start = end
