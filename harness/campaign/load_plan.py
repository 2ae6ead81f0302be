"""Plans as people write them: in a TOML file, as options, or both; options win."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ValidationError

from splitbrain.harness import untrusted_files
from splitbrain.harness.campaign.plan import Plan
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.untrusted_files import BadRecord

MOST_BYTES = 1 << 20
"""The largest plan file."""

_MOST_MISTAKES = 20

Table = Mapping[str, Any]
"""A table of a plan: settings and tables by name."""


def load(path: Path | None, options: Table) -> Plan:
    """Return the plan in a file, with the options laid over it. Raises `UsageError` with everything that is wrong."""
    table = laid_over(_read(path) if path is not None else {}, options)
    if path is not None:
        table = {"name": re.sub(r"[^a-z0-9_.-]", "-", path.stem.lower()).lstrip("-_.") or "campaign", **table}
    source = str(path) if path is not None else "the plan"
    try:
        return Plan.model_validate(table)
    except ValidationError as error:
        mistakes = [_mistake(one["loc"], one["type"], one["msg"], one["input"]) for one in error.errors()]
        distinct = list(dict.fromkeys(mistakes))
        more = [f"and {len(distinct) - _MOST_MISTAKES} more"] if len(distinct) > _MOST_MISTAKES else []
        raise UsageError(f"{source}: {'; '.join([*distinct[:_MOST_MISTAKES], *more])}") from None


def laid_over(table: Table, options: Table) -> dict[str, Any]:
    """Return the table with the options laid over it. `seeds` is replaced whole: its settings exclude each other."""
    merged = dict(table)
    for name, value in options.items():
        below = merged.get(name)
        nested = isinstance(value, Mapping) and isinstance(below, Mapping) and name != "seeds"
        merged[name] = laid_over(below or {}, value) if nested else value
    return merged


def parse_seeds(text: str) -> dict[str, Any]:
    """Return the table `seeds` for `100`, `1..100` or `fresh:20`; the plan validates it."""
    if text.startswith("fresh:"):
        return {"fresh": text.removeprefix("fresh:")}
    return {"range": text} if ".." in text else {"count": text}


def _read(path: Path) -> Table:
    try:
        return tomllib.loads(untrusted_files.read(path, most=MOST_BYTES, follow=True).decode())
    except BadRecord as error:
        raise UsageError(f"{error}; give the path of a plan in TOML") from error
    except (ValueError, RecursionError) as error:  # of which bad TOML and bad UTF-8 are
        raise UsageError(f"{path}: not TOML: {short(str(error))}") from error


def _mistake(location: Sequence[int | str], kind: str, message: str, given: object) -> str:
    """Return one mistake: where it is, what is wrong, and what would be right."""
    where = short("".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in location).lstrip("."))
    if kind == "extra_forbidden":
        return f"{where}: unknown setting; choose from {', '.join(_settings(location[:-1]))}"
    if kind == "missing":
        return f"{where}: missing; for example {where}.count = 20"
    text = message.removeprefix("Value error, ").replace("Input should be", "must be")
    shown = "" if kind == "value_error" or isinstance(given, Mapping) else f", not {short(repr(given))}"
    return f"{where}: {text}{shown}" if where else f"{text}{shown}"


def _settings(parts: Sequence[int | str]) -> list[str]:
    """Return the names that the table at that path may have."""
    model: type[BaseModel] = Plan
    for part in parts:
        annotation = model.model_fields[str(part)].annotation
        assert isinstance(annotation, type)
        assert issubclass(annotation, BaseModel)
        model = annotation
    return list(model.model_fields)
