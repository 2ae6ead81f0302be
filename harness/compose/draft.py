"""Write the section `x-splitbrain` as YAML, for the user to paste."""

from __future__ import annotations

import io
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.harness.compose.project import SECTION, Project

Value = int | Sequence[str] | Mapping[str, int]

_PLAIN_WORD = r"(?i)(?!(true|false|null|yes|no|on|off|y|n)$)(\.*/|-*[a-z_])[-./\w]*"
"""A word such as `kv1`, `./client` or `-cp`, which YAML reads as a string, unlike `1.0` or `no`."""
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
        written = _read_section(project) if project else {}
        new_lines = []
        for key, value in self.values.items():
            if written.get(key) is None:
                written.pop(key, None)
                comment = f"  # {self._comments[key]}" if self._comments[key] else ""
                new_lines.append(f"  {key}: {format_value(value)}{comment}")
            elif isinstance(value, Sequence):
                written[key].extend(map(_escape, value))

        lines = [*_format_section(written), *new_lines]
        notes = [f"  # {note}" for note in self._notes]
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
    return f"[{', '.join(map(_quote, words))}]"


def _quote(word: str) -> str:
    return word if re.fullmatch(_PLAIN_WORD, word) else json.dumps(_escape(word))


def _escape(word: str) -> str:
    return word.replace("$", "$$")  # or Compose would see a variable


def find_section_file(project: Project) -> Path:
    """Return the last file that has a section. Compose appends its lists to those of the earlier files."""
    return next((file for file in reversed(project.files) if _load_section(file)), project.file)


def _read_section(project: Project) -> dict[str, Any]:
    """Return the section as it is written, with comments and variables; failing that, as Compose has resolved it."""
    if written := _load_section(find_section_file(project)):
        return written
    resolved = json.dumps(project.model.get(SECTION) or {})
    return dict(json.loads(_escape(resolved)))


def _load_section(file: Path) -> dict[str, Any] | None:
    from ruamel.yaml import YAML
    from ruamel.yaml.error import YAMLError

    yaml = YAML()
    yaml.preserve_quotes = True
    try:
        documents = [document for document in yaml.load_all(file) if document and document.get(SECTION)]
    except (OSError, YAMLError):  # Compose accepts some files that are not quite YAML
        return None
    if not documents:
        return None
    section = documents[-1][SECTION]
    section.fa.set_block_style()  # so that lines can be appended
    return section if isinstance(section, dict) else None


def _format_section(section: Mapping[str, Any]) -> list[str]:
    if not section:
        return [f"{SECTION}:"]
    from ruamel.yaml import YAML

    yaml = YAML()
    yaml.width = _UNLIMITED_WIDTH
    yaml.indent(mapping=2, sequence=4, offset=2)
    text = io.StringIO()
    yaml.dump({SECTION: section}, text)
    # The last key carries the comments that precede the rest of the file.
    lines = [line for line in text.getvalue().splitlines() if not line.startswith("#")]
    while not lines[-1]:
        lines.pop()
    return lines
