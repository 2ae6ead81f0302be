"""Replace the secrets in the options that are free text by references to variables (`safety.references`).

Options are concealed where the user gives them, so no test, cell, plan or record ever has the value:

    client.py --password hunter22    becomes    client.py --password {env:DB_PASSWORD}

If no variable has the value, it is put into a new one, such as `SPLITBRAIN_CLIENT_SECRET`. This process and the
processes that it starts then have that variable, and a later command asks for it.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence

from splitbrain.harness.clients.base import split_command
from splitbrain.harness.nemesis.fault import AT
from splitbrain.harness.safety.hiding import Replacement, find_option_secrets
from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.references import REFERENCE, format_reference, join_command
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.values import gather_imaginary_values


def conceal_client(client: str, adapters: Iterable[type[System]] = ()) -> str:
    """Return the value of `--client` without its own secrets, those of the shell, and those of the adapters' nodes.

    Pass `adapters` only in a process that runs no test itself, since an adapter may remember what it is asked.
    Raises `UsageError` if the command is malformed.
    """
    words = split_command(client)
    of_adapters = [value for adapter in adapters for value in gather_imaginary_values(adapter)]
    text = " ".join(words)
    replacements = find_option_secrets(client=client, known=tuple(of_adapters)).find(text)
    if not replacements:
        return client
    concealed = []
    start = 0
    for word in words:
        end = start + len(word)
        concealed.append(_conceal(text, start, end, replacements, "client"))
        start = end + 1
    return join_command(concealed)


def conceal_tuning(tuning: str) -> str:
    """Return the value of `--tuning` without secrets in the values of its settings."""
    replacements = find_option_secrets(tuning=tuning).find(tuning)

    def conceal_value(value: re.Match[str]) -> str:
        return _conceal(tuning, value.start(), value.end(), replacements, "tuning")

    return re.sub("(?<==)[^,]+", conceal_value, tuning)


def conceal_nemesis(nemesis: str) -> str:
    """Return the value of `--nemesis` with placeholders in its patterns for points, as in the names of the points."""
    secrets = find_option_secrets()
    return re.sub(rf"(?<=:{AT}=)(?:/(?:\\.|[^/\\])*/|[^,:]+)", lambda pattern: secrets.hide(pattern[0]), nemesis)


def _conceal(text: str, start: int, end: int, replacements: Sequence[Replacement], option: str) -> str:
    """Return `text[start:end]`, with a reference in place of each stretch that a replacement covers."""
    parts = []
    position = start
    for replacement in replacements:
        first = max(replacement.start, position)
        last = min(replacement.end, end)
        if first < last:
            name = _find_variable(text[first:last], replacement.value.name, option)
            parts += [text[position:first], format_reference(name)]
            position = last
    return "".join([*parts, text[position:end]])


def _find_variable(secret: str, likely_name: str, option: str) -> str:
    """Return the name of a variable that has exactly this value, and set a new variable if there is none."""
    if os.environ.get(likely_name) == secret and re.fullmatch(REFERENCE, format_reference(likely_name)):
        return likely_name
    name = Inventory().choose_name(f"SPLITBRAIN_{option.upper()}_SECRET", secret)
    os.environ[name] = secret
    return name
