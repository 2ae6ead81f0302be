"""Detect the format of a file by its content."""

import re
from collections.abc import Iterator
from typing import Literal

from splitbrain.checkers.history.operation import HistoryError

Format = Literal["auto", "jsonl", "json", "edn", "history-txt", "jepsen-log", "csv"]
FORMATS: tuple[Format, ...] = ("jsonl", "json", "csv", "edn", "history-txt", "jepsen-log")
FORMAT_HINT = f"use --format {', '.join(FORMATS[:-1])} or {FORMATS[-1]}"
LOOK_BYTES = 1 << 22  # of other text before the first operation in a log
LOOK_LINES = 10  # in which a table has its header
BRACKETS = b"[{ \t\r\n"
JSON_MEMBER = rb'(?s)\{\s*(?:\}|"(?:[^"\\]|\\.)*+"\s*:\s*(?:["\[{\d-]|true|false|null|NaN|Infinity))'
EDN = rb"[{(\[;^]|#[\w:_{^\"<#]"
LOG_IN_JSON = (b'"message"', b'"logger_name"')
SIGNATURES = {
    b"JEPSEN": "Jepsen's own test.jepsen; there is a history.edn or history.txt next to it",
    b"PAR1": "Parquet",
    b"PK\x03\x04": "a zip archive",
    b"\xfd7zXZ": "xz",
    b"BZh": "bzip2",
    b"7z\xbc\xaf": "a 7z archive",
    b"SQLite format 3": "an SQLite database",
    b"%PDF": "PDF",
    b"\x89PNG": "a picture",
    b"\x7fELF": "a program",
    b"Obj\x01": "Avro",
    b"ORC": "ORC",
    b"ARROW1": "Arrow",
    b"\xff\xfe": "UTF-16 text, where UTF-8 is read",
    b"\xfe\xff": "UTF-16 text, where UTF-8 is read",
}


def detect(lines: Iterator[bytes], source: str) -> tuple[Format, list[bytes]]:
    """Return the format and the lines read to detect it. An empty file is an empty history of ours.

    Raises HistoryError if the format is not known.
    """
    begin = list(_up_to_text(lines))
    start = begin[-1].lstrip() if begin else b""
    if not start.strip(BRACKETS):  # only brackets: the following lines decide
        start += b"".join(_brackets(lines, begin))
    line_number, known = len(begin), _known(start)
    if known is not None:
        return known, begin
    if not any(start.startswith(one) for one in SIGNATURES) and b"\0" not in start:
        left = LOOK_BYTES
        while left > 0 and (line := next(lines, None)):
            begin.append(line)
            left -= len(line)
            if _is_of_log(line):
                return "jepsen-log", begin
        from splitbrain.checkers.formats.csv_rows import delimiter_of

        if any(map(delimiter_of, begin[:LOOK_LINES])):
            return "csv", begin
    shown = start.rstrip()[:40].decode(errors="replace")
    problem = f"{shown!r} is not the start of a known format{_likely(start)}"
    raise HistoryError(f"{source}:{line_number}: {problem}; {FORMAT_HINT}")


def _up_to_text(lines: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the lines up to the first that is not blank."""
    for line in lines:
        yield line
        if not line.isspace():
            return


def _brackets(lines: Iterator[bytes], begin: list[bytes]) -> Iterator[bytes]:
    """Yield the lines up to the first that has more than brackets, and add them to `begin`."""
    for line in lines:
        begin.append(line)
        yield line
        if line.strip(BRACKETS):
            return


def _known(start: bytes) -> Format | None:
    """Return the format of a file with that first line of text, or None."""
    if not start:
        return "jsonl"
    if _is_of_log(start):
        return "jepsen-log"
    if start.startswith(b"{") and re.match(JSON_MEMBER, start):
        return "json" if start.split(b"\n", 1)[0].strip() == b"{" else "jsonl"
    if start.startswith(b"[") and re.match(JSON_MEMBER, start[1:].lstrip()):
        return "json"
    from splitbrain.checkers.formats.jepsen_lines import OPERATION
    from splitbrain.checkers.formats.jepsen_log import HEAD

    if re.match(OPERATION, start[:200].decode(errors="replace")):
        return "history-txt"
    if re.match(HEAD, start[:200].decode(errors="replace")):
        return "jepsen-log"
    return "edn" if re.match(EDN, start) else None


def _is_of_log(line: bytes) -> bool:
    """Return whether the line is an operation in a log, or belongs to a log in JSON."""
    if line.startswith(b"{"):
        return all(name in line for name in LOG_IN_JSON)
    from splitbrain.checkers.formats.jepsen_lines import OPERATION
    from splitbrain.checkers.formats.jepsen_log import HEAD

    text = line[:400].decode(errors="replace")
    head = re.match(HEAD, text)
    return head is not None and re.match(OPERATION, text[head.end() :]) is not None


def _likely(start: bytes) -> str:
    """Return what the file looks like, as part of a message."""
    for signature, name in SIGNATURES.items():
        if start.startswith(signature):
            return f"; it looks like {name}"
    line = start.splitlines()[0] if start.splitlines() else b""
    lower = start[:200].lower()
    if b"\0" in start[:1000] or _is_binary(start[:1000]):
        return "; it looks like binary data"
    if lower.startswith((b"<!doctype html", b"<html")):
        return "; it looks like HTML"
    if start.startswith(b"<"):
        return "; it looks like XML"
    if start.startswith(b"# "):
        return "; it looks like YAML or Markdown"
    if start.startswith((b"---", b"- ", b"%YAML")) or re.match(rb"[\w.-]+:(\s|$)", line):
        return "; it looks like YAML"
    if b"\t" in line:
        return "; it looks like tab-separated values"
    if line.count(b",") > 1:
        return "; it looks like CSV"
    return ""


def _is_binary(begin: bytes) -> bool:
    """Return whether much of it is not text."""
    odd = sum(byte < 32 and byte not in b"\t\n\r\x1b" for byte in begin)
    return odd * 10 > len(begin)
