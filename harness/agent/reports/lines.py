"""Read the message of a single log line, in text, in JSON or in logfmt, and recognize the fatal ones."""

from __future__ import annotations

import json
import re

from .report import ERROR, Format, Report

_FATAL = r"FATAL|PANIC|CRITICAL|CRIT|EMERG|FTL"
_FATAL_LINE = (
    rf"\b(?:{_FATAL})\b|^F\d{{4,8}} | F> | C \| |^(?i:fatal(?: error)?): "
    rf"""|(?i:\[(?:{_FATAL})\]|(?:level|lvl|severity|levelname|"s)"?[=:] ?"?(?:{_FATAL}|F)\b)"""
)
_TIME = r"^.{0,40}?\d\d:\d\d:\d\d\S*(?: +\d+ \S+:\d+\])?"
"""All up to the time, and in the format of glog also the thread and the place that follow it."""
_LEVEL = rf"^.{{0,80}}?(?:\b(?:{_FATAL}|ERROR|ERR|WARN|WARNING)\b\]?| [EF]> | [CE] \| )|^(?i:fatal(?: error)?|error): "
_MESSAGE_FIELDS = ("msg", "message", "@message", "event")
_ERROR_FIELDS = ("error", "err", "reason", "cause")


def read_message(line: str) -> str:
    """Return what the line says, without its time, its level and its other fields."""
    if fields := _read_json(line) or _read_logfmt(line):
        texts = (fields.get(name) for name in (*_MESSAGE_FIELDS, *_ERROR_FIELDS))
        return ": ".join(text for text in texts if text)
    text = re.sub(_LEVEL, "", re.sub(_TIME, "", line))
    if quoted := re.match(r' \[\S+\] \["((?:[^"\\]|\\.)*)"\](?:.*? \[err(?:or)?=(.*?)\](?: \[|$))?', text):  # TiDB
        return ": ".join(filter(None, quoted.groups())).replace('\\"', '"')
    return text.strip()


def _read_json(line: str) -> dict[str, str]:
    """Return the fields of a record that has a message, including the fields of its inner objects."""
    try:
        record = json.loads(line) if line.startswith("{") else {}
    except (ValueError, RecursionError):
        return {}
    fields: dict[str, str] = {}
    for name, value in record.items():
        if name in _ERROR_FIELDS and isinstance(value, dict):
            fields[name] = str(value.get("message") or value.get("errmsg") or "")
        elif isinstance(value, dict):
            fields = {inner: str(text) for inner, text in value.items()} | fields
        else:
            fields[name] = str(value)
    return fields if fields.keys() & _MESSAGE_FIELDS else {}


def _read_logfmt(line: str) -> dict[str, str]:
    pairs = re.findall(r'(?:^| )(\w+)=(?:"((?:[^"\\]|\\.)*)"|(\S*))', line)
    fields = {name: quoted.replace('\\"', '"') or plain for name, quoted, plain in pairs}
    return fields if "msg" in fields else {}


def _read_fatal_line(first: str, _body: str) -> Report:
    is_panic = re.search(r"""\bPANIC\b|(?:level|lvl|severity)"?[=:] ?"?panic""", first)
    return Report(ERROR, "panic" if is_panic else "fatal error", message=read_message(first))


FORMATS = (Format(_FATAL_LINE, "", _read_fatal_line),)
