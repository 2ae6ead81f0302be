"""Detect the format of a file by its content."""

import re
from collections.abc import Iterator
from typing import Literal

from splitbrain.checkers.history.operation import HistoryError

Format = Literal["auto", "jsonl", "json", "edn", "history-txt", "jepsen-log", "csv"]
FORMATS: tuple[Format, ...] = ("jsonl", "json", "csv", "edn", "history-txt", "jepsen-log")
FORMAT_HINT = f"use --format {', '.join(FORMATS[:-1])} or {FORMATS[-1]}"
TABLE_HINT = "name the column that has the names of the operations with --field f=NAME"
LOOKS_LIKE_CSV = "; it looks like CSV"
LOOKS_LIKE_TSV = "; it looks like tab-separated values"
MAX_BYTES_BEFORE_OPERATION = 1 << 22  # how far to search a log for its first operation
MAX_HEADER_LINE = 10  # the header of a CSV file must be among this many lines
BRACKETS = b"[{ \t\r\n"
# The start of a JSON object, such as `{"type": "` or `{}`.
JSON_MEMBER = rb'(?s)\{\s*(?:\}|"(?:[^"\\]|\\.)*+"\s*:\s*(?:["\[{\d-]|true|false|null|NaN|Infinity))'
EDN_START = rb"[{(\[;^]|#[\w:_{^\"<#]"
JSON_LOG_FIELDS = (b'"message"', b'"logger_name"')
MAGIC_NUMBERS = {
    b"JEPSEN": "Jepsen's own test.jepsen; there is a history.edn or history.txt next to it",
    b"PAR1": "Parquet",
    b"PK\x03\x04": "a zip archive",
    b"\xfd7zXZ": "xz",
    b"BZh": "bzip2",
    b"7z\xbc\xaf": "a 7z archive",
    b"SQLite format 3": "an SQLite database",
    b"%PDF": "PDF",
    b"\x89PNG": "a PNG image",
    b"\x7fELF": "an executable",
    b"Obj\x01": "Avro",
    b"ORC": "ORC",
    b"ARROW1": "Arrow",
    b"\xff\xfe": "UTF-16 text, but only UTF-8 is supported",
    b"\xfe\xff": "UTF-16 text, but only UTF-8 is supported",
}


def detect_format(lines: Iterator[bytes], source: str, f: str = "f") -> tuple[Format, list[bytes]]:
    """Return the format, and the lines that were consumed to detect it. An empty file counts as `jsonl`.

    In CSV, `f` is the column with the names of operations. Raises HistoryError if the format is not recognized.
    """
    consumed = list(_read_until_nonblank(lines))
    start = consumed[-1].lstrip() if consumed else b""
    if not start.strip(BRACKETS):  # only brackets: the following lines decide
        start += b"".join(_read_past_brackets(lines, consumed))
    line_number = len(consumed)
    matched = _match_format(start)
    if matched is not None:
        return matched, consumed
    if not any(start.startswith(magic) for magic in MAGIC_NUMBERS) and b"\0" not in start:
        bytes_left = MAX_BYTES_BEFORE_OPERATION
        while bytes_left > 0 and (line := next(lines, None)):
            consumed.append(line)
            bytes_left -= len(line)
            if _is_log_line(line):
                return "jepsen-log", consumed
        from splitbrain.checkers.formats.csv import detect_delimiter

        if any(detect_delimiter(line, f) for line in consumed[:MAX_HEADER_LINE]):
            return "csv", consumed
    excerpt = start.rstrip()[:40].decode(errors="replace")
    file_type = _describe_file_type(start)
    problem = f"{excerpt!r} is not the start of a known format{file_type}"
    hint = TABLE_HINT if file_type in (LOOKS_LIKE_CSV, LOOKS_LIKE_TSV) else FORMAT_HINT
    raise HistoryError(f"{source}:{line_number}: {problem}; {hint}")


def _read_until_nonblank(lines: Iterator[bytes]) -> Iterator[bytes]:
    """Yield lines up to and including the first that is not blank."""
    for line in lines:
        yield line
        if not line.isspace():
            return


def _read_past_brackets(lines: Iterator[bytes], consumed: list[bytes]) -> Iterator[bytes]:
    """Yield lines up to and including the first that has more than brackets, and append them to `consumed`."""
    for line in lines:
        consumed.append(line)
        yield line
        if line.strip(BRACKETS):
            return


def _match_format(start: bytes) -> Format | None:
    """Return the format of a file that begins with `start`, or None if that does not determine it."""
    if not start:
        return "jsonl"
    if _is_log_line(start):
        return "jepsen-log"
    if start.startswith(b"{") and re.match(JSON_MEMBER, start):
        return "json" if start.split(b"\n", 1)[0].strip() == b"{" else "jsonl"
    if start.startswith(b"[") and re.match(JSON_MEMBER, start[1:].lstrip()):
        return "json"
    from splitbrain.checkers.formats.jepsen.log import LOG_PREFIX
    from splitbrain.checkers.formats.jepsen.text import OPERATION

    if re.match(OPERATION, start[:200].decode(errors="replace")):
        return "history-txt"
    if re.match(LOG_PREFIX, start[:200].decode(errors="replace")):
        return "jepsen-log"
    return "edn" if re.match(EDN_START, start) else None


def _is_log_line(line: bytes) -> bool:
    """Return whether the line is an operation in a Jepsen log, or any entry of a JSON log."""
    if line.startswith(b"{"):
        return all(name in line for name in JSON_LOG_FIELDS)
    from splitbrain.checkers.formats.jepsen.log import LOG_PREFIX
    from splitbrain.checkers.formats.jepsen.text import OPERATION

    text = line[:400].decode(errors="replace")
    head = re.match(LOG_PREFIX, text)
    return head is not None and re.match(OPERATION, text[head.end() :]) is not None


def _describe_file_type(start: bytes) -> str:
    """Return a clause such as "; it looks like XML" for the error about an unsupported file, or ""."""
    for magic, name in MAGIC_NUMBERS.items():
        if start.startswith(magic):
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
        return LOOKS_LIKE_TSV
    if line.count(b",") > 1:
        return LOOKS_LIKE_CSV
    return ""


def _is_binary(data: bytes) -> bool:
    """Return whether more than a tenth of the bytes are control characters."""
    control_bytes = sum(byte < 32 and byte not in b"\t\n\r\x1b" for byte in data)
    return control_bytes * 10 > len(data)
