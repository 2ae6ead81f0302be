"""Scenario files: the steps of a scenario (`nemesis.scenario`) in TOML, with the options of the test that they need."""

from __future__ import annotations

import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from splitbrain.harness.definition.command_lines import SENSITIVE_SETTINGS, user_code_flags
from splitbrain.harness.definition.options import OPTIONS, Options, is_omitted
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.hosts import EXISTING_HOST_ENVIRONMENTS
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.scenario import Scenario, parse_scenario
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord

_STEPS = "steps"
_MAX_BYTES = 1 << 20

_REPLACED_OPTIONS = ("nemesis", "interval")
_FILE_OPTIONS = tuple(name for name in OPTIONS if name not in (*_REPLACED_OPTIONS, "hosts", *SENSITIVE_SETTINGS))
"""A file may come from a store, so it cannot name machines, images or SSH settings."""


def load_scenario(path: Path, given: Mapping[str, object]) -> tuple[Scenario, dict[str, object]]:
    """Return the steps in a file, and its options overridden by those that the user has `given`. Raises `UsageError`.

    Custom code that the file names is run only if the user names it too.
    """
    table = _read_table(path)
    try:
        steps = msgspec.convert(table.pop(_STEPS, None), tuple[str, ...])
    except msgspec.ValidationError:
        raise UsageError(f'{path}: `{_STEPS}` must be a list such as ["start kill on leader", "wait 2s"]') from None
    if unknown := [name for name in table if name not in _FILE_OPTIONS]:
        known = ", ".join([_STEPS, *_FILE_OPTIONS])
        raise UsageError(f"{path}: unknown key {short(unknown[0])}; choose from {known}")
    try:
        parse_scenario(steps)
        stored = msgspec.convert(table, Options)
    except (UsageError, msgspec.ValidationError) as error:
        problem = str(error).replace(" - at `$.", " for `").removeprefix("scenario, ")
        raise UsageError(f"{path}: {short(problem, 500)}") from error
    system, workload = ("" if name in given else getattr(stored, name) or "" for name in ("system", "workload"))
    if flags := user_code_flags(system, workload):
        raise UsageError(f"{path}: the scenario runs custom code; if you trust that, add {' '.join(flags)}")
    options = {name: getattr(stored, name) for name in table}
    return steps, {**options, **given}


def refuse_replaced_options(given: Mapping[str, object]) -> None:
    """Raise `UsageError` if the user has given an option that a scenario replaces."""
    for name in _REPLACED_OPTIONS:
        if name in given:
            raise UsageError(f"{OPTIONS[name].flag}: the steps of the scenario decide the faults; leave it out")


def _read_table(path: Path) -> dict[str, object]:
    """Read a TOML file that the user has named. Raises `UsageError`."""
    try:
        return tomllib.loads(untrusted.read(path, max_bytes=_MAX_BYTES, follow=True).decode())
    except BadRecord as error:
        raise UsageError(f"{error}; give the path of a scenario in TOML") from error
    except (ValueError, RecursionError) as error:  # ValueError includes malformed TOML and UTF-8
        raise UsageError(f"{path}: not TOML: {short(str(error))}") from error


def format_scenario(test: Test, comments: Sequence[str]) -> str:
    """Return the file that `load_scenario` reads back as this test, which must have a scenario."""
    assert test.environment not in EXISTING_HOST_ENVIRONMENTS
    options = {name: value for name, value in test.options().items() if name in _FILE_OPTIONS}
    lines = [
        *(f"# {short(comment, 1000)}" for comment in comments),
        *(f"{name} = {_format_value(value)}" for name, value in options.items() if not is_omitted(name, value)),
        "",
        f"{_STEPS} = [",
        *(f"  {_format_value(step)}," for step in test.scenario or ()),
        "]",
    ]
    return "\n".join([*lines, ""])


def _format_value(value: object) -> str:
    """Format a string, a number or a boolean. Their JSON is also valid TOML."""
    return msgspec.json.encode(int(value) if isinstance(value, float) and value.is_integer() else value).decode()
