"""Collect the values that a report must not show, with their parts, and give each variable a name of its own."""

from __future__ import annotations

import os
import re
import shlex
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise

from splitbrain.harness.safety.matching import Matcher, Value
from splitbrain.harness.safety.portable.credentials import CREDENTIAL_KEY, Credential, find_credentials
from splitbrain.harness.safety.portable.derive import DECODINGS, derive
from splitbrain.harness.safety.references import expand_set_variables, is_in_reference
from splitbrain.harness.safety.secrecy import (
    COMMON_WORDS,
    MIN_LENGTH,
    MIN_SECRET_LENGTH,
    Secrecy,
    is_incidental,
    is_secret,
    is_setting,
    judge_variable,
    looks_random,
    names_setting,
)

Variable = tuple[str, str]
"""A name and a value."""

_RESERVED_NAMES = ("REPORT", "NEWLINE")
"""The script of a report sets these."""
_CODE_SUFFIXES = (".py", ".lua", ".js", ".mjs", ".ts", ".rb", ".pl", ".php", ".go", ".rs", ".java", ".c", ".exs")
_KEYS_OF_DATA = ("key", "seed")
"""In a client or a log, these usually have nothing to do with secrets."""
_MIN_KEY_LENGTH = 16
_MAX_LINE_LENGTH = 2000
_PRINTED_HINTS = (
    *("pass", "pw", "secret", "token", "cookie", "cred", "auth", "encrypt", r"key(?<=[\w.-]key)"),
    *("bearer", "basic", "identified", "@", " -[upa]"),
)
"""Output without any of these has no credential. One search for each is much faster than one search for all."""
_PLACEHOLDER = (
    r"\$[A-Z_\d]+|\$[a-z_]+|\$[({]\w.*|\{[\w.\[\]'\"()!]*(?:\}.*)?|\{\{.*\}\}"
    r"|%(?:\(\w+\))?\d*[sdrvqx]|<\w+>|\*+|VALUE|PASSWORD"
)
"""What stands for a credential in a script or a template, such as `$PASSWORD`, `{self.password}` or `%s`."""


class Inventory:
    """The values that a report must not show.

    Add the sources from the outside in: a value that the adapter took from the shell then has the shell's name.
    The time to add a source does not depend on how many values there are already.
    """

    def __init__(self) -> None:
        self.values: list[Value] = []
        self._public = set(COMMON_WORDS)
        self._texts_by_name = {**os.environ, **dict.fromkeys(_RESERVED_NAMES, "")}
        self._names: dict[tuple[str, str], str] = {}
        """The name that each stem has got for each text."""
        self._numbers: Counter[str] = Counter()
        self._known: dict[tuple[str, Secrecy], Value] = {}
        self._hidden = Matcher()

    def select(self, *secrecies: Secrecy) -> list[Value]:
        return [value for value in self.values if value.secrecy in secrecies]

    def choose_name(self, wish: str, text: str) -> str:
        """Return a name for a shell variable that has no other value, neither here nor in the user's shell."""
        stem = re.sub(r"\W|^(?=\d)|^$", "_", wish, flags=re.ASCII)
        name = self._names.get((stem, text), stem)
        while self._texts_by_name.setdefault(name, text) != text:
            self._numbers[stem] += 1
            name = f"{stem}_{self._numbers[stem] + 1}"
        self._names[stem, text] = name
        return name

    def judge_stored(self, name: str, text: str) -> Value | None:
        """Return a value that a run has noted, without adding it; None if it can be shown."""
        secrecy = judge_variable(name, text)
        return self._review(Value(name, text, secrecy)) if secrecy else None

    def add_public_words(self, words: Iterable[str]) -> None:
        """Add words that a report shows in any case, such as the names of the system and its nodes."""
        self._public.update(map(str.lower, words))
        earlier = self.values
        self.values = []
        self._known = {}
        self._hidden = Matcher()
        for value in earlier:
            self._keep(value)

    def add_variables(self, variables: Iterable[Variable]) -> None:
        """Add values that are kept outside the code, such as those of the shell."""
        # Of two variables with the same value, the first one names it.
        for name, text in sorted(variables, key=lambda variable: not is_secret(*variable)):
            secrecy = judge_variable(name, text)
            if secrecy is not Secrecy.CERTAIN and any(map(_is_plausible, find_credentials(text))):
                secrecy = Secrecy.POSSIBLE
            if secrecy is not None:
                self._add(name, text, secrecy)

    def add_secret(self, name: str, text: str) -> None:
        """Add a value that is declared to be a secret."""
        self._add(_name_secret(name), text, Secrecy.CERTAIN)

    def add_setting(self, name: str, text: str) -> None:
        """Add what is secret in a value that is written in the code, or computed by it."""
        if is_secret(name, text):
            if not self._confirm(text) and not _is_filler(self._mask_known(text)):
                self._add(name, text, Secrecy.CERTAIN)
            return
        self.add_text(text, prefix=f"{name}_")
        is_harmless = is_incidental(name) or is_setting(text) or name.endswith(("_ID", "_UUID"))
        if not is_harmless and looks_random(self._mask_known(text)):
            self._add(name, text, Secrecy.POSSIBLE)

    def add_command(self, words: Sequence[str]) -> None:
        """Add the credentials in a program's arguments."""
        for previous, word in pairwise(["", *words]):
            # Unlike in a text, such a credential reaches to the end of the word, whatever characters it has.
            is_option = re.fullmatch(r"(?s)-[\w.-]+(?:=.*)?", word)
            option = word if is_option else f"{previous}={word}"
            match = re.fullmatch(rf"(?is)-[\w.-]*?{CREDENTIAL_KEY}=(?P<value>.+)", option)
            if match and (is_option or "=" not in previous):
                self._add_credentials(option, [Credential(match.start("value"), match["value"], match["key"])])
            else:
                self.add_text(word)
        self.add_text(" ".join(words))

    def add_options(self, client: str | None, tuning: str | None) -> None:
        """Add the credentials in the two options of a test that are free text."""
        try:
            self.add_command([expand_set_variables(word) for word in shlex.split(client or "")])
        except ValueError:  # a stored run may have any text
            self.add_text(client or "")
        # A setting is usually a choice among words, such as `lock-token=fencing`, and tells one test from another.
        for setting in (tuning or "").split(","):
            self.add_output(expand_set_variables(setting))

    def add_output(self, text: str) -> None:
        """Add the credentials in a line of a log or in an error."""
        self._add_credentials(text, find_printed_credentials(text))

    def add_file(self, name: str, text: str) -> None:
        """Add the credentials in a configuration file or a program, or all of a file that holds only a secret."""
        base_name = os.path.basename(name)
        if name.endswith(_CODE_SUFFIXES):
            self._add_credentials(text, list(_find_in_code(text)))
            return
        self.add_text(text)
        is_single_secret = len(text.split()) == 1 and is_secret(base_name.removesuffix("file"), text)
        if (is_single_secret or "PRIVATE KEY-----" in text) and not _is_filler(self._mask_known(text)):
            self.add_secret(base_name.upper(), text.strip())

    def add_text(self, text: str, prefix: str = "") -> None:
        """Add the credentials in a text. Their names begin with the prefix."""
        self._add_credentials(text, find_credentials(text), prefix)

    def _add_credentials(self, text: str, credentials: Sequence[Credential], prefix: str = "") -> None:
        plausible = [each for each in credentials if _is_plausible(each) and not is_in_reference(text, each.start)]
        masked = self._mask_known(text) if plausible else text
        for credential in plausible:
            unknown = masked[credential.start : credential.end]
            is_known = any(self._is_known(decode(credential.text), Secrecy.CERTAIN) for decode in DECODINGS.values())
            if not is_known and not self._confirm(credential.text) and not _is_filler(unknown):
                self._add(
                    _name_secret(prefix + credential.key.upper()), credential.text, Secrecy.CERTAIN, is_escaped=True
                )

    def _confirm(self, text: str) -> bool:
        """Note that the text is used as a secret. Return whether it was a value that merely might have been one."""
        value = self._known.get((text, Secrecy.POSSIBLE))
        if value is not None:
            self._keep(value._replace(secrecy=Secrecy.CERTAIN))
        return value is not None

    def _mask_known(self, text: str) -> str:
        """Return the text with NUL for each character of the values that are hidden already."""
        characters = list(text)
        for match in self._hidden.find_all(text):
            if match.is_complete:
                characters[match.start : match.end] = "\0" * (match.end - match.start)
        return "".join(characters)

    def _add(self, name: str, text: str, secrecy: Secrecy, *, is_escaped: bool = False) -> None:
        if self._is_known(text, secrecy):
            return
        variable = Value(self.choose_name(name, text), text, secrecy)
        parts = list(_list_parts(variable))
        if is_escaped:
            parts += _list_decoded(variable)
        lines = [line for value in (variable, *parts) for line in _list_lines(value)]
        for value in (variable, *parts, *lines):
            self._keep(value)

    def _keep(self, candidate: Value) -> None:
        value = self._review(candidate)
        if value is None or self._is_known(value.text, value.secrecy):
            return
        self.values.append(value)
        self._known[value.text, value.secrecy] = value
        if value.secrecy in (Secrecy.POSSIBLE, Secrecy.CERTAIN):
            self._hidden.add(value)

    def _review(self, value: Value) -> Value | None:
        """Return the value with the secrecy that its text allows; None if to replace it would only garble a report."""
        text = value.text.strip()
        is_public = text.lower() in self._public
        if value.secrecy in (Secrecy.PERSONAL, Secrecy.POSSIBLE):
            return None if is_public or len(text) < MIN_LENGTH else value
        if len(text) < MIN_SECRET_LENGTH:
            return None
        return value._replace(secrecy=Secrecy.WORD) if is_public else value

    def _is_known(self, text: str, secrecy: Secrecy) -> bool:
        return (text, secrecy) in self._known


def may_have_printed_credentials(text: str) -> bool:
    lower_case = text.lower()
    return any(re.search(hint, lower_case) for hint in _PRINTED_HINTS)


def find_printed_credentials(text: str) -> list[Credential]:
    """Return the credentials in a line of a log or in an error, where keys are data, and most tokens are numbers."""
    if not may_have_printed_credentials(text):
        return []
    return [each for each in find_credentials(text) if _is_plausible(each) and _is_printed_secret(each, text)]


def _is_printed_secret(credential: Credential, text: str) -> bool:
    key = credential.key.lower()
    if key in _KEYS_OF_DATA or len(credential.text) < MIN_SECRET_LENGTH:
        return False
    line = text[max(0, credential.start - _MAX_LINE_LENGTH) : credential.start].rpartition("\n")[2]
    if re.match(r"\\?\$[A-Z_]{2}", credential.text) or f"${credential.name.upper()}" in line:  # hidden already
        return False
    if key in ("token", "cookie", "pass") and not _looks_generated(credential.text):
        return False
    # In `password rejected` or `password: too short`, the words are a message.
    is_assigned = text.endswith(("=", '"', "'", "-p"), 0, credential.start) or text.startswith("@", credential.end)
    return is_assigned or not re.fullmatch(r"[A-Za-z_]+[.,:!]?(?: .*)?", credential.text)


def _name_secret(name: str) -> str:
    """Return a name that says that its value is a secret, because a run stores only the name."""
    return name if is_secret(name, "") else f"{name}_SECRET"


def _list_lines(value: Value) -> Iterator[Value]:
    """A log has each line of a value in a line of its own."""
    for index, line in enumerate(value.text.splitlines()):
        if line.strip() != value.text.strip():
            yield Value(value.name, line, value.secrecy, value.variable, (*value.steps, f"line:{index}"))


def _list_parts(variable: Value) -> Iterator[Value]:
    """Yield the credentials in a value, which a program may print or pass on by themselves."""
    credentials = enumerate(find_credentials(variable.text))
    steps = [f"credential:{index}" for index, credential in credentials if _is_plausible(credential)]
    has_user = re.fullmatch(r"[a-z][a-z\d_.-]+[:/][^/].*", variable.text)  # `app:VALUE` or `app/VALUE`
    if has_user and variable.secrecy is Secrecy.CERTAIN:
        steps.append("after-user")
    for step in steps:
        part = Value(f"{variable.name}_PASSWORD", derive(variable.text, [step]), Secrecy.CERTAIN, variable, (step,))
        yield part
        yield from _list_decoded(part)


def _list_decoded(value: Value) -> Iterator[Value]:
    for step, decode in DECODINGS.items():
        yield Value(value.name, decode(value.text), value.secrecy, value.variable, (*value.steps, step))


def _is_plausible(credential: Credential) -> bool:
    text = credential.text
    if names_setting(credential.name) or is_setting(text) or re.fullmatch(_PLACEHOLDER, text):
        return False
    if not credential.is_doubtful:
        return True
    is_login = credential.key.lower() == "auth" and re.fullmatch(r"[a-z][\w.-]*:(?!//|\d+$).+", text) is not None
    return is_login or _looks_generated(text)


def _looks_generated(text: str) -> bool:
    """Return whether a text looks random, unlike a long name such as `AllowAllAuthenticator` or `{key:08}`."""
    return looks_random(text) and re.search(r"\d|=$", text) is not None and not re.search(r"\{.*\}|\s", text)


def _find_in_code(code: str) -> Iterator[Credential]:
    """Yield the credentials in a program that are text, unlike that in `token = self.next_token`."""
    for credential in find_credentials(code):
        if credential.key.lower() in _KEYS_OF_DATA and len(credential.text) < _MIN_KEY_LENGTH:
            continue
        before = code[max(0, credential.start - _MAX_LINE_LENGTH) : credential.start].rpartition("\n")[2]
        quotes = [quote for quote in "\"'`" if before.count(quote) % 2 == 1]
        if not quotes:  # it may be in a comment, or in a string of several lines
            if _looks_generated(credential.text) and not re.search(r"[.(\[]|^[a-z\d]+_", credential.text):
                yield credential
        elif before.endswith(tuple(quotes)):
            if credential.text == credential.text.strip():
                yield credential
        else:
            # The string has the key too, so it may be a message. It ends where the program's code continues.
            within = credential._replace(text=re.split(rf"(?<!\\)[{''.join(quotes)}]", credential.text)[0])
            if _is_printed_secret(within, code):
                yield within


def _is_filler(masked: str) -> bool:
    """Return whether a text has a known secret, and besides only the likes of `Bearer ` or `admin:`."""
    return "\0" in masked and re.fullmatch(r"(?:[\w.-]{1,20}[ :/=])?\W*", masked) is not None
