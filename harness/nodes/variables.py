"""The variables of this shell that the user passes to nodes and helpers, as with `pass_env` in tox.

    SPLITBRAIN_PASS_ENV="KV_* RUST_LOG"

A process gets the basic variables of its own machine (`agent.variables`) or the variables of its image, then the
defaults below and the variables that the user passes, and last the variables that the adapter or the Compose file sets.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping

from splitbrain.harness.agent.variables import select_variables
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.proxies import read_user_variables
from splitbrain.harness.safety.escape import short

PASS_VARIABLE = "SPLITBRAIN_PASS_ENV"
PASS_HINT = f'if a node needs more variables of your shell, name them, as in {PASS_VARIABLE}="KV_* RUST_LOG"'

DEFAULT_VARIABLES: Mapping[str, str] = {"RUST_BACKTRACE": "1"}
"""The title of a panic needs its backtrace, and must not depend on the shell."""

_PATTERN = r"[\w.*?!\[\]-]+"
"""A name or a glob pattern, such as `RUST_LOG` or `KV_[AB]*`."""


def read_patterns() -> list[str]:
    """Return the patterns of the names that the user passes. Raises `UsageError` for anything else."""
    patterns = os.environ.get(PASS_VARIABLE, "").replace(",", " ").split()
    for pattern in patterns:
        if not re.fullmatch(_PATTERN, pattern):
            name = short(pattern.partition("=")[0])  # a value may be a secret
            raise UsageError(f'{PASS_VARIABLE}: {name} must be only a name or a pattern, as in "KV_* RUST_LOG"')
    return patterns


def read_passed_variables() -> dict[str, str]:
    """Return the variables that the user passes. Raises `UsageError`.

    A basic variable must be named in full, so that `*` does not replace the PATH of an image or of another machine.
    The same holds for the `DEFAULT_VARIABLES`.
    """
    patterns = read_patterns()
    if not patterns:
        return {}
    matching = select_variables(read_user_variables(), patterns)
    basic = {*select_variables(matching), *DEFAULT_VARIABLES}
    return {name: value for name, value in matching.items() if name not in basic or name in patterns}


def add_passed_variables(chosen: Mapping[str, str]) -> dict[str, str]:
    """Return the defaults and the variables that the user passes, overridden by the adapter or the Compose file."""
    return {**DEFAULT_VARIABLES, **read_passed_variables(), **chosen}


def omit_basic(names: Iterable[str]) -> list[str]:
    """Return the names that a node gets only if the user passes them."""
    variables = dict.fromkeys(names, "")
    return sorted(variables.keys() - select_variables(variables).keys())


def list_local_names() -> list[str]:
    """Return the names of the shell's variables that a node on this machine gets."""
    return sorted({*select_variables(os.environ), *read_passed_variables()})
