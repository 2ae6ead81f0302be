"""Replace secrets by their names, such as `$DB_PASSWORD`, in texts and in the records that reports are made from."""

from __future__ import annotations

import operator
import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from enum import Enum
from functools import lru_cache
from typing import Any, NamedTuple, TypeVar

import msgspec

from splitbrain.harness.safety.inventory import Inventory, find_printed_credentials, may_have_printed_credentials
from splitbrain.harness.safety.matching import Match, Matcher, Value
from splitbrain.harness.safety.placeholders import FREE_TEXT_OPTIONS, PLACEHOLDER
from splitbrain.harness.safety.portable.credentials import Credential, find_credentials
from splitbrain.harness.safety.references import is_in_reference
from splitbrain.harness.safety.secrecy import Secrecy, looks_random

T = TypeVar("T")

_VOCABULARY_FIELDS = frozenset(
    {"kind", "status", "name", "topic", "outcome", "if_failed", "f", "process", "node", "nodes", "role", "leaders"}
    | {"fault", "asked", "lasting", "steps", "layers", "profile", "clock", "log", "checks", "deciding_check", "used_by"}
    | {"model", "level", "strongest", "rules_out", "engine", "lane", "lanes", "source", "destination"}
)
"""The fields whose words are read by code. They keep a word such as `kill`, even if that is also a password."""


class Replacement(NamedTuple):
    """A stretch of a text that has a secret."""

    start: int
    end: int
    value: Value


class Secrets:
    """The secrets to hide: the given values, and whatever a text itself calls a password or the like."""

    def __init__(self, values: Iterable[Value] = ()) -> None:
        self.values = list(values)
        self._matcher = Matcher(self.values)

    def find(self, text: str) -> list[Replacement]:
        """Return the stretches to replace, from left to right. They may overlap."""
        known = [
            Replacement(match.start, match.end, match.value)
            for match in self._matcher.find_all(text)
            if match.value.secrecy is not Secrecy.WORD or _is_credential(text, match)
        ]
        # A known value has the better name, and its end is certain.
        starts = {replacement.start for replacement in known}
        others = [_replace_credential(each) for each in find_printed_credentials(text) if each.start not in starts]
        replacements = [each for each in (*known, *others) if not is_in_reference(text, each.start)]
        return sorted(replacements, key=lambda replacement: (replacement.start, -replacement.end))

    def hide(self, text: str) -> str:
        return replace_secrets(text, self.find(text))

    def hide_lines(self, lines: list[str]) -> list[str]:
        """Do what `hide` does for each line, but much faster for lines without secrets."""
        text = "\n".join(lines)
        if may_have_printed_credentials(text) or self._matcher.find_all(text):
            return list(map(self.hide, lines))
        return lines

    def restore(self, text: str) -> str:
        """Return a hidden text with the values that are known here. It must not be shown."""
        texts = {f"${value.name.upper()}": value.text for value in reversed(self.values)}
        return re.sub(PLACEHOLDER, lambda placeholder: texts.get(placeholder[0], placeholder[0]), text)

    def hide_command(self, command: str) -> str:
        """Return a command line that is still quoted as by `shlex.join`."""
        if not self.find(command):
            return command
        try:
            return shlex.join(map(self.hide, shlex.split(command)))
        except ValueError:
            return self.hide(command)

    def hide_in(self, record: T) -> T:
        """Return a struct, a list or a mapping with the secrets hidden in every string at any depth."""
        hidden: T = self._hide_in(record, is_vocabulary=False)
        return hidden

    def hide_in_error(self, error: BaseException) -> None:
        """Change the message of an exception, and the messages of its causes."""
        chain: list[BaseException] = []
        cause: BaseException | None = error
        while cause is not None and not any(cause is earlier for earlier in chain):
            chain.append(cause)
            cause.args = self.hide_in(cause.args)
            cause = cause.__cause__ or cause.__context__

    def _hide_in(self, item: Any, *, is_vocabulary: bool) -> Any:  # noqa: ANN401 - any part of a record
        if isinstance(item, str) and not isinstance(item, Enum):
            replacements = [each for each in self.find(item) if not is_vocabulary or looks_random(each.value.text)]
            return replace_secrets(item, replacements) if replacements else item
        if isinstance(item, msgspec.Struct):
            fields = msgspec.structs.asdict(item)
            hidden = list(map(self._hide_field, fields, fields.values()))
            changes = {name: new for (name, old), new in zip(fields.items(), hidden, strict=True) if new is not old}
            return msgspec.structs.replace(item, **changes) if changes else item
        if isinstance(item, Mapping):
            keys = [self._hide_in(key, is_vocabulary=True) for key in item]
            parts = [self._hide_in(part, is_vocabulary=False) for part in item.values()]
            is_same = _are_same(keys, item) and _are_same(parts, item.values())
            return item if is_same else dict(zip(keys, parts, strict=True))
        if isinstance(item, tuple) and hasattr(item, "_fields"):
            parts = list(map(self._hide_field, item._fields, item))
            return item if _are_same(parts, item) else item._make(parts)  # type: ignore[attr-defined]  # a NamedTuple
        if isinstance(item, list | tuple | frozenset):
            parts = [self._hide_in(part, is_vocabulary=is_vocabulary) for part in item]
            if _are_same(parts, item):
                return item
            return parts if isinstance(item, list) else tuple(parts)
        return item

    def _hide_field(self, name: str, item: object) -> object:
        if name == "command" and isinstance(item, str):
            return self.hide_command(item)
        if name == "rule" and isinstance(item, str):
            # Baselines store rules with one placeholder for each word of a secret.
            return replace_secrets(item, _split_into_words(item, self.find(item)))
        return self._hide_in(item, is_vocabulary=name in _VOCABULARY_FIELDS)


def _replace_credential(credential: Credential) -> Replacement:
    name = re.sub(r"\W", "_", f"LOGGED_{credential.key.upper()}")  # `$PASSWORD` may stand for a known value
    return Replacement(credential.start, credential.end, Value(name, credential.text, Secrecy.CERTAIN))


def _are_same(new: Iterable[object], old: Iterable[object]) -> bool:
    return all(map(operator.is_, new, old))


def replace_secrets(text: str, replacements: Iterable[Replacement]) -> str:
    parts = []
    position = 0
    for start, end, value in replacements:
        if end > position:
            parts += [text[position:start], f"${value.name.upper()}"]
            position = end
    return "".join([*parts, text[position:]])


def _split_into_words(text: str, replacements: Iterable[Replacement]) -> Iterator[Replacement]:
    for start, end, value in replacements:
        for word in re.finditer(r"\S+", text[start:end]):
            yield Replacement(start + word.start(), start + word.end(), value)


def _is_credential(text: str, match: Match) -> bool:
    return any(credential.start == match.start for credential in find_credentials(text))


def list_strings(data: object) -> Iterator[str]:
    """Yield the strings in plain data, including its keys."""
    if isinstance(data, str):
        yield data
    elif isinstance(data, Mapping):
        yield from list_strings(list(data.items()))
    elif isinstance(data, list | tuple):
        for item in data:
            yield from list_strings(item)


def select_secrets(values: Iterable[Value], public_texts: Iterable[str]) -> Secrets:
    """Return the values to hide in the reports of a run, which hide less than a bug report for strangers does.

    A value whose name does not give it away must look random. Even then it stays if it is a part of a public text, as
    the hash of a commit may be a part of the system's version. A password that is a word of a public text, such as
    `docker`, is hidden only where it is called a password.
    """
    public = "\0".join(public_texts)
    public_words = {*re.findall("[A-Za-z]+", public), *re.findall("[a-z][a-z-]+", public)}
    selected = []
    for value in values:
        is_unlikely = value.secrecy is Secrecy.POSSIBLE and (value.text in public or not looks_random(value.text))
        if not is_unlikely and value.secrecy is not Secrecy.PERSONAL:
            selected.append(value._replace(secrecy=Secrecy.WORD) if value.text in public_words else value)
    return Secrets(selected)


def find_given_secrets(client: str | msgspec.UnsetType | None = None, tuning: str | None = None) -> Secrets:
    """Return the secrets that are known without a run: those of the shell, and of a test's options."""
    return _find_given_secrets(frozenset(os.environ.items()), client or None, tuning or None)


@lru_cache(maxsize=256)
def _find_given_secrets(shell: frozenset[tuple[str, str]], client: str | None, tuning: str | None) -> Secrets:
    # A value that merely may be a secret is often a path or a name that the user needs to see.
    return Secrets(_gather_given(shell, client, tuning).select(Secrecy.WORD, Secrecy.CERTAIN))


def find_option_secrets(client: str | None = None, tuning: str | None = None, known: tuple[Value, ...] = ()) -> Secrets:
    """Return what an option must not keep: the `known` values, and all that a run would hide of it and of the shell."""
    return _find_option_secrets(frozenset(os.environ.items()), client, tuning, known)


@lru_cache(maxsize=256)
def _find_option_secrets(
    shell: frozenset[tuple[str, str]], client: str | None, tuning: str | None, known: tuple[Value, ...]
) -> Secrets:
    return select_secrets([*_gather_given(shell, client, tuning).values, *known], public_texts=())


def _gather_given(shell: frozenset[tuple[str, str]], client: str | None, tuning: str | None) -> Inventory:
    inventory = Inventory()
    inventory.add_variables(sorted(shell))
    inventory.add_options(client, tuning)
    return inventory


def hide_options_in_json(document: bytes) -> bytes:
    """Return JSON without the secrets in the options of tests, wherever it has these."""

    def hide(field: re.Match[bytes]) -> bytes:
        text = msgspec.json.decode(field["text"], type=str)
        secrets = find_option_secrets(client=text) if field["name"] == b"client" else find_option_secrets(tuning=text)
        return b'"%s":%s' % (field["name"], msgspec.json.encode(secrets.hide(text)))

    names = "|".join(FREE_TEXT_OPTIONS).encode()
    return re.sub(rb'(?<=[{,])"(?P<name>%s)":(?P<text>"(?:\\.|[^"\\])*")' % names, hide, document)
