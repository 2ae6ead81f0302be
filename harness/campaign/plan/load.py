"""Load a plan from a TOML file, from command-line options, or from both. Options override the file."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ValidationError

from splitbrain.harness.campaign.plan.schema import Plan
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.systems import is_compose_file

MAX_PLAN_BYTES = 1 << 20
"""The largest plan file."""

_MAX_REPORTED_ERRORS = 20

Table = Mapping[str, Any]
"""A table of a plan: settings and tables by name."""


def load_plan(path: Path | None, options: Table) -> Plan:
    """Load the plan in a file, if any, and apply `options`. Raises `UsageError` with all validation errors.

    The plan's name defaults to that of the file.
    """
    written = {} if path is None else _move_revision(_rename_compose(_read_toml(path)), path)
    table = _default_to_docker(apply_overrides(written, options))
    if path is not None:
        table = {"name": re.sub(r"[^a-z0-9_.-]", "-", path.stem.lower()).lstrip("-_.") or "campaign", **table}
    source = str(path) if path is not None else "the plan"
    try:
        return Plan.model_validate(table)
    except ValidationError as error:
        messages = [
            format_validation_error(detail["loc"], detail["type"], detail["msg"], detail["input"])
            for detail in error.errors()
        ]
        distinct = list(dict.fromkeys(messages))
        more = [f"and {len(distinct) - _MAX_REPORTED_ERRORS} more"] if len(distinct) > _MAX_REPORTED_ERRORS else []
        raise UsageError(f"{source}: {'; '.join([*distinct[:_MAX_REPORTED_ERRORS], *more])}") from None


def _rename_compose(table: Table) -> Table:
    """Return the table with the axis `compose` as `system`, for which it is another name."""
    axes = table.get("axes")
    if not isinstance(axes, Mapping) or "compose" not in axes or "system" in axes:
        return table
    return {**table, "axes": {"system" if name == "compose" else name: values for name, values in axes.items()}}


def _move_revision(table: Table, path: Path) -> Table:
    """Return the table with its key `revision` moved to the axes. Raises `UsageError` if they have one too."""
    axes = table.get("axes", {})
    if "revision" not in table or not isinstance(axes, Mapping):
        return table
    if "revision" in axes:
        raise UsageError(f"{path}: revision: given as a key and as an axis; remove one")
    others = {name: value for name, value in table.items() if name != "revision"}
    return {**others, "axes": {**axes, "revision": table["revision"]}}


def _default_to_docker(table: dict[str, Any]) -> dict[str, Any]:
    """Return the table with `docker` as the default environment if it has a Compose file, which no other can run."""
    axes = table.get("axes")
    systems = axes.get("system") if isinstance(axes, Mapping) else None
    names = systems if isinstance(systems, list) else [systems]
    has_compose = any(is_compose_file(str(name)) for name in names)
    return {**table, "axes": {"env": "docker", **table["axes"]}} if has_compose else table


def apply_overrides(table: Table, options: Table) -> dict[str, Any]:
    """Merge `options` into `table` recursively. `seeds` is replaced, since its settings exclude each other."""
    merged = dict(table)
    for name, value in options.items():
        existing = merged.get(name)
        nested = isinstance(value, Mapping) and isinstance(existing, Mapping) and name != "seeds"
        merged[name] = apply_overrides(existing or {}, value) if nested else value
    return merged


def parse_seeds(text: str) -> dict[str, Any]:
    """Return the table `seeds` for `100`, `1..100` or `fresh:20`; the plan validates it."""
    if text.startswith("fresh:"):
        return {"fresh": text.removeprefix("fresh:")}
    return {"range": text} if ".." in text else {"count": text}


def _read_toml(path: Path) -> Table:
    try:
        return tomllib.loads(untrusted.read(path, max_bytes=MAX_PLAN_BYTES, follow=True).decode())
    except BadRecord as error:
        raise UsageError(f"{error}; give the path of a plan in TOML") from error
    except (ValueError, RecursionError) as error:  # ValueError includes malformed TOML and UTF-8
        raise UsageError(f"{path}: not TOML: {short(str(error))}") from error


def format_validation_error(location: Sequence[int | str], kind: str, message: str, value: object) -> str:
    """Format one pydantic error: its location, the problem, and what is expected."""
    where = short("".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in location).lstrip("."))
    if kind == "extra_forbidden":
        return f"{where}: unknown setting; choose from {', '.join(_list_setting_names(location[:-1]))}"
    if kind == "missing":
        return f"{where}: missing; for example {where}.count = 20"
    if kind == "string_pattern_mismatch" and where == "name":
        message = "must be at most 63 lowercase letters, digits and `_.-`, and begin with a letter or a digit"
    text = message.removeprefix("Value error, ").replace("Input should be", "must be")
    actual = "" if kind == "value_error" or isinstance(value, Mapping) else f", not {short(repr(value))}"
    return f"{where}: {text}{actual}" if where else f"{text}{actual}"


def _list_setting_names(parts: Sequence[int | str]) -> list[str]:
    """Return the names of the settings that are allowed in the plan's table at the path `parts`."""
    model: type[BaseModel] = Plan
    for part in parts:
        annotation = model.model_fields[str(part)].annotation
        assert isinstance(annotation, type)
        assert issubclass(annotation, BaseModel)
        model = annotation
    return list(model.model_fields)
