"""Guess from its name and its look whether a value is a secret.

Both errors have a price: a missed secret is published, and a hidden setting keeps a stranger from running a script.
"""

from __future__ import annotations

import os
import re
from enum import Enum, auto

# Short values, such as `1` or `debug`, occur by chance, and to replace them would garble a report.
MIN_LENGTH = 8
MIN_SECRET_LENGTH = 4
_MIN_WORD_LENGTH = 12
_MIN_PHRASE_LENGTH = 20

_SECRET_NAME = (
    r"(?<!by)pass(?!ive|through)|secret|token|cred|authorization|(?:pwd?|keys?|auth|cookie|salt)\d*\b|\b(?:pin|psk)\b"
)
"""Found in `db password` and `apikey`, but not in `keyspace`, `git author` or `ping interval`."""
_SETTING_NAME = (
    r"\b(?:file|path|dir|sock|method|mode|type|mechanisms?|plugin|algorithm|enabled?|user|username|host|port|ur[il]"
    r"|size|length|bytes|count|limit|timeout|interval|ttl|ms|seconds|prefix|cluster token)$|\b(?:max|min|num) "
)
"""Found in `password file` and `max keys`, which only say something about secrets or keys."""
_INCIDENTAL_NAME = (
    r"_|(?:OLD)?PWD|HOME|USER|LOGNAME|HOSTNAME|SHELL|SHLVL|LANG(?:UAGE)?|TZ|TE?MP(?:DIR)?|(?:COLOR)?TERM|EDITOR|PAGER"
    r"|\w*PATH|(?:LC|XDG|VIRTUAL|CONDA|PYENV|PYTEST|GITHUB|RUNNER|CI|SPLITBRAIN)_\w+"
)
"""Variables that describe the machine or the session, such as `HOME` and `VIRTUAL_ENV`."""
_VERSION_NAME = r"(?:^|_)(?:SHA|COMMIT|REVISION|VERSION|DIGEST)$"
"""Variables such as `GIT_SHA`, whose values look random, but say what was tested."""
_LIST_OF_NAMES = "SPLITBRAIN_PASS_ENV"
"""Despite the word `PASS`, this variable holds only the names of other variables, which reports must show."""
_SWITCH = r"(?i)true|false|none|null|(?:en|dis)abled?|required?|optional|trust|simple|plain|scram-sha-\d+"

COMMON_WORDS = frozenset(
    {"admin", "root", "user", "guest", "test", "example", "default", "pass", "password", "secret", "token"}
    | {"data", "node", "server", "client", "cluster", "replica", "read", "write", "localhost", "splitbrain"}
    | {"postgres", "mysql", "redis", "docker", "local", "store", "acquire", "release", "renew"}
)
"""Customary stand-ins for a password, which reports and commands also have in their usual sense."""


class Secrecy(Enum):
    PERSONAL = auto()
    """Harmless, but private, such as the home directory. It is replaced in logs, and stays in commands."""
    WORD = auto()
    """A password such as `admin`. It is replaced only where a log calls it a password, and stays in commands."""
    POSSIBLE = auto()
    """It may be a secret. It is replaced everywhere but in the adapter's code, which has it only by coincidence."""
    CERTAIN = auto()
    """It is replaced everywhere."""


def is_secret(name: str, value: str) -> bool:
    """Return whether the name suggests a secret, and the value can be one."""
    return re.search(_SECRET_NAME, _split_name(name)) is not None and not names_setting(name) and not is_setting(value)


def names_setting(name: str) -> bool:
    """Return whether a name such as `password_file` only says something about a secret."""
    return name in ("PWD", "OLDPWD", _LIST_OF_NAMES) or re.search(_SETTING_NAME, _split_name(name)) is not None


def _split_name(name: str) -> str:
    return re.sub(r"[\W_]+|(?<=[a-z])(?=[A-Z])", " ", name).lower()


def is_setting(value: str) -> bool:
    """Return whether a supposed secret is only a switch, or the path of the real one."""
    if re.fullmatch(_SWITCH, value):
        return True
    # A key in base64 may begin with a slash too, so the first directory must exist.
    top_directory = re.match(r"\.{0,2}/[a-z]+/", value)
    if top_directory and os.path.isdir(top_directory[0]):
        return True
    return re.fullmatch(r"[\w./-]+\.(?:pem|key|crt|json|txt)", value) is not None


def is_incidental(name: str) -> bool:
    return re.fullmatch(_INCIDENTAL_NAME, name) is not None


def judge_variable(name: str, value: str) -> Secrecy | None:
    """Judge a value that is kept outside the code, as secrets usually are. None means that it can be shown."""
    if is_secret(name, value):
        return Secrecy.CERTAIN
    is_word = re.fullmatch("[a-z]+", value) and len(value) < _MIN_WORD_LENGTH
    if len(value) < MIN_LENGTH or is_word or name == _LIST_OF_NAMES or re.search(_VERSION_NAME, name):
        return None

    is_phrase = re.fullmatch(r"[A-Za-z][a-z_. -]+", value) and len(value) < _MIN_PHRASE_LENGTH
    is_number_or_address = re.fullmatch(r"(?:\w+://)?(?:localhost|[\d.]+)(?::\d+)?/?", value)  # http://127.0.0.1:80
    is_path_or_option = value.startswith(("/", "./", "-")) and not looks_random(value)
    if is_incidental(name) or is_setting(value) or is_phrase or is_number_or_address or is_path_or_option:
        return Secrecy.PERSONAL
    return Secrecy.POSSIBLE


def looks_random(value: str) -> bool:
    """Return whether the value has a word such as `x7Kq20Lm`, as opposed to `-Xmx512m`, `cluster-1` or `10000000ms`."""
    for word in re.split(r"[\s/=,:;@._]", value):
        is_option_or_amount = re.fullmatch(r"[-+].*|\d+[A-Za-z]{0,3}", word)
        if len(word) < MIN_LENGTH or is_option_or_amount:
            continue
        digits = sum(map(str.isdigit, word))
        has_both_cases = word not in (word.lower(), word.upper())
        if digits >= 4 or (digits and has_both_cases) or len(word) >= _MIN_PHRASE_LENGTH:
            return True
    return False
