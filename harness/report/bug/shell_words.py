"""Write texts as words of a POSIX shell, which restores the hidden values in them from its variables."""

from __future__ import annotations

import base64
import os
import re
import shlex
import shutil
import string
from collections.abc import Iterator, Sequence
from itertools import groupby, product
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.matching import Match, Matcher, Value
from splitbrain.harness.safety.portable import credentials
from splitbrain.harness.safety.portable import derive as derive_module
from splitbrain.harness.safety.portable.derive import ENCODINGS, ESCAPINGS, derive
from splitbrain.harness.safety.secrecy import Secrecy

SUPPORT = "support"
_BASE64_DIGITS = string.ascii_letters + string.digits + "+/"


class _Reference(NamedTuple):
    """A stretch of a text, and the shell variable that has it."""

    start: int
    end: int
    name: str


class ShellWords:
    """The words of a shell script.

    This class remembers what they need, for `format_preamble`. `directory` is the report's directory.
    """

    def __init__(self, inventory: Inventory, directory: Path) -> None:
        self._inventory = inventory
        self._directory = directory
        self._definitions: dict[str, str] = {}
        """The command that sets each derived variable. Later ones may use earlier ones."""
        self.report = Value("REPORT", str(directory), Secrecy.PERSONAL)
        self.needed: dict[str, str] = {}
        self.replaced: set[str] = set()

    def quote(self, text: str, matcher: Matcher, *, keeps_lines: bool = False) -> str:
        """Return one word without the matcher's values. It is one printable line, unless it `keeps_lines`."""
        quote_literal = shlex.quote if keeps_lines else self._quote_in_one_line
        parts = []
        position = 0
        for match in matcher.find(text):
            if match.end <= position:
                continue
            rest = text[position:]
            in_rest = match._replace(start=max(0, match.start - position), end=match.end - position)
            reference = self._refer(rest, in_rest, matcher)
            if reference.start:
                parts.append(quote_literal(rest[: reference.start]))
            parts.append(f'"${reference.name}"')
            position += reference.end
        if position < len(text):
            parts.append(quote_literal(text[position:]))
        return "".join(parts) or "''"

    def set_default(self, name: str, word: str) -> None:
        """Let the preamble export the variable, unless the reader has."""
        self._definitions[name] = f'[ -n "${{{name}+set}}" ] || export {name}={word}'

    def format_preamble(self) -> list[str]:
        checks = []
        if self.needed:
            names = sorted(self.needed)
            are_set = " && ".join(f'[ -n "${{{name}+set}}" ]' for name in names)
            message = f"first export the values that the report leaves out: {' '.join(names)}"
            checks.append(f'{are_set} || {{ echo "{message}" >&2; exit 2; }}')
        return [*checks, *self._definitions.values()]

    def _quote_in_one_line(self, text: str) -> str:
        """A line break in a word could end a block of Markdown, and control characters do not survive copying."""
        lines = text.split("\n")
        if len(lines) > 1:
            self._define("NEWLINE", "echo", ends_with_newline=True)
        return '"$NEWLINE"'.join(map(_quote_line, lines))

    def _refer(self, text: str, match: Match, matcher: Matcher) -> _Reference:
        """Return a variable for the match. Its stretch may differ a little, for example by the padding of base64."""
        value = match.value
        self.replaced.add(value.variable.name)
        for steps in _list_recipes(value, text[match.start : match.end]):
            spelling = derive(value.text, steps)
            start = text.find(spelling, max(0, match.start - len(spelling) + 1), match.end + len(spelling) - 1)
            if start >= 0:
                return _Reference(start, start + len(spelling), self._name_spelling(value, steps))
        if reference := self._refer_to_base64(text, match, matcher):
            return reference

        # No known steps lead to this spelling, so the reader has to supply it.
        spelling = text[match.start : match.end]
        name = self._inventory.choose_name(f"{value.name}_ESCAPED", spelling)
        self.needed[name] = spelling
        return _Reference(match.start, match.end, name)

    def _refer_to_base64(self, text: str, match: Match, matcher: Matcher) -> _Reference | None:
        """Return a variable for the base64 around the match, such as that of `user:password`, if there is any."""
        start = len(text[: match.start].rstrip(_BASE64_DIGITS))
        end = len(text) - len(text[match.end :].lstrip(_BASE64_DIGITS).lstrip("="))
        encoded = text[start:end]
        try:
            decoded = base64.b64decode(encoded).decode()
        except ValueError:
            return None
        if match.value.text not in decoded or "\0" in decoded or derive(decoded, ["base64"]) != encoded:
            return None
        name = self._derive(f"{match.value.name}_BASE64", encoded, self.quote(decoded, matcher), ["base64"])
        return _Reference(start, end, name)

    def _name_spelling(self, value: Value, steps: Sequence[str]) -> str:
        variable = value.variable
        if variable != self.report:
            self.needed[variable.name] = variable.text
        all_steps = [*value.steps, *steps]
        if not all_steps:
            return variable.name
        wish = "_".join([value.name, *map(str.upper, steps)])
        return self._derive(wish, derive(value.text, steps), f'"${variable.name}"', all_steps)

    def _derive(self, wish: str, result: str, word: str, steps: Sequence[str]) -> str:
        """Return a variable that the preamble sets to `result`, by applying the steps to the word."""
        support = self._directory / SUPPORT
        support.mkdir(exist_ok=True)
        for module in (credentials, derive_module):
            shutil.copy(str(module.__file__), support)
        name = self._inventory.choose_name(wish, result)
        command = f'printf %s {word} | PYTHONPATH="$REPORT" python3 -X utf8 -m support.derive {" ".join(steps)}'
        self._define(name, command, ends_with_newline=result.endswith("\n"))
        return name

    def _define(self, name: str, command: str, *, ends_with_newline: bool) -> None:
        definition = f"{name}=$({command}) || exit 2"
        if ends_with_newline:  # which `$(...)` would drop
            definition = f"{name}=$({command} && echo .) || exit 2; {name}=${{{name}%.}}"
        self._definitions.setdefault(name, f"{definition}; export {name}")


def _list_recipes(value: Value, found: str) -> Iterator[tuple[str, ...]]:
    """Yield the steps that may have turned the value into what was found, with the simplest first."""
    for count in range(3):
        for steps in product([*ESCAPINGS, *ENCODINGS], repeat=count):
            yield steps
            if value.text != value.text.strip():
                yield ("strip", *steps)
    if part := re.search(re.escape(found), value.text):
        yield (f"slice:{part.start()}:{part.end()}",)


def _quote_line(line: str) -> str:
    parts = []
    for is_printable, characters in groupby(line, str.isprintable):
        text = "".join(characters)
        if is_printable:
            parts.append(shlex.quote(text))
        else:
            octal = "".join(f"\\{byte:03o}" for byte in os.fsencode(text))
            parts.append(f"\"$(printf '{octal}')\"")
    return "".join(parts)
