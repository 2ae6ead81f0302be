"""Write the section `x-splitbrain` as YAML, for the user to paste."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import takewhile
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.harness.compose.model.project import SECTION, Project

Value = int | Sequence[str] | Mapping[str, int]

_PLAIN_WORD = r"(?i)(?!(true|false|null|yes|no|on|off|y|n)$)(\.*/|-*[a-z_])[-./\w]*"
"""A word such as `kv1`, `./client` or `-cp`, which YAML reads as a string, unlike `1.0` or `no`."""
_BLOCK = rf"(?m)^{SECTION}:(?! *\*).*(?:\n(?:[ #].*|$))*"
"""The line `x-splitbrain:`, unless it has an alias, and all indented lines, comments and empty lines after it."""
_UNLIMITED_WIDTH = 1 << 20


class Draft:
    """What to add to a section. Nothing that the user has written is removed."""

    def __init__(self) -> None:
        self.values: dict[str, Value] = {}
        """The value of each new key, and the new items of each existing list."""
        self._comments: dict[str, str] = {}
        self._notes: list[str] = []

    def add(self, key: str, value: Value, comment: str = "") -> None:
        self.values[key] = value
        self._comments[key] = comment

    def add_note(self, note: str) -> None:
        """Add a line with a comment at the end of the section."""
        self._notes.append(note)

    def format(self, project: Project | None = None) -> str:
        """Return the whole section, which replaces the one in `find_section_file`."""
        written = _read_section(project) if project else _Written({}, [f"{SECTION}:"])
        lines = list(written.lines)
        for key, value in self.values.items():
            old = written.values.get(key)
            if old is None:
                text = format_value(value)
            elif isinstance(value, Sequence):
                text = _format_items([*map(str, old), *map(_escape, value)])
            else:
                continue
            lines = _set_key(lines, key, text, self._comments[key])

        notes = [f"{_find_indent(lines)}# {note}" for note in self._notes]
        lines += [note for note in notes if note not in lines]  # the user may have pasted it before
        return "".join(f"{line}\n" for line in lines)


def format_value(value: Value) -> str:
    if isinstance(value, int):
        return str(value)
    if isinstance(value, Mapping):
        pairs = ", ".join(f"{_quote(name)}: {number}" for name, number in value.items())
        return f"{{{pairs}}}"
    return format_list(value)


def format_list(words: Iterable[str]) -> str:
    """Return a list in YAML, with quotes only where they are needed."""
    return _format_items(map(_escape, words))


def _format_items(escaped: Iterable[str]) -> str:
    return f"[{', '.join(map(_quote, escaped))}]"


def _quote(word: str) -> str:
    return word if re.fullmatch(_PLAIN_WORD, word) else json.dumps(word, ensure_ascii=False)


def _escape(word: str) -> str:
    return word.replace("$", "$$")  # or Compose would see a variable


def _find_indent(lines: Sequence[str]) -> str:
    """Return the spaces before the keys of a section."""
    match = re.search(r"(?m)^( +)[^ #\n]", "\n".join(lines))
    return match[1] if match else "  "


def _set_key(lines: Sequence[str], key: str, value: str, comment: str) -> list[str]:
    """Return the lines of a section with this key added or replaced. A replaced key keeps its comments."""
    indent = _find_indent(lines)
    line = f"{indent}{key}: {value}"
    starts = [index for index, old in enumerate(lines) if re.match(rf"""{indent}["']?{key}["']? *:""", old)]
    if not starts:
        return [*lines, f"{line}  # {comment}" if comment else line]

    start = starts[0]
    next_key = rf"{indent}[^] #-]"  # but not the end of a list, a deeper line, a comment or an item
    old_lines = [lines[start], *takewhile(lambda old: not re.match(next_key, old), lines[start + 1 :])]
    comment_lines = []
    for old in old_lines:
        content, mark, remark = old.partition(" #")
        if not content.strip():
            comment_lines.append(old)
        elif mark:
            line += f"  #{remark}"
    return [*lines[:start], line, *comment_lines, *lines[start + len(old_lines) :]]


class _Written(NamedTuple):
    """A section with its variables unresolved, and its text in YAML's block style."""

    values: Mapping[str, Any]
    lines: Sequence[str]


def find_section_file(project: Project) -> Path:
    """Return the last file that has a section. Compose appends its lists to those of the earlier files."""
    return next((file for file in reversed(project.files) if _load_section(file)), project.file)


def _read_section(project: Project) -> _Written:
    """Return the section as it is written; failing that, as Compose has resolved it."""
    if written := _load_section(find_section_file(project)):
        return written
    resolved = json.dumps(project.model.get(SECTION) or {})
    values = json.loads(_escape(resolved))
    return _Written(values, _dump(values))


def _load_section(file: Path) -> _Written | None:
    from ruamel.yaml import YAML
    from ruamel.yaml.error import YAMLError

    yaml = YAML()
    yaml.preserve_quotes = True
    try:
        text = file.read_text(encoding="utf-8-sig")
        documents = [document for document in yaml.load_all(text) if document and document.get(SECTION)]
    except (OSError, ValueError, YAMLError):  # Compose accepts some files that this parser does not
        return None
    if not documents:
        return None

    section = documents[-1][SECTION]
    blocks = re.findall(_BLOCK, text)
    if blocks and not section.fa.flow_style():  # dumping it would lose some comments and anchors
        return _Written(section, _split_lines(blocks[-1]))
    section.fa.set_block_style()
    return _Written(section, _dump(section))


def _dump(section: Mapping[str, Any]) -> list[str]:
    if not section:
        return [f"{SECTION}:"]
    from ruamel.yaml import YAML

    yaml = YAML()
    yaml.width = _UNLIMITED_WIDTH
    text = io.StringIO()
    yaml.dump({SECTION: section}, text)
    return _split_lines(text.getvalue())


def _split_lines(section: str) -> list[str]:
    """Return the lines of a section, without the empty lines and the comments that precede the rest of the file."""
    lines = section.splitlines()
    while not lines[-1].strip() or lines[-1].startswith("#"):
        lines.pop()
    return lines
