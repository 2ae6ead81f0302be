"""Resolve the names in `--field` that stand for a nested field (`Input.Op`) or for several fields (`bucket,name`)."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

ROLES_WITH_SEVERAL_FIELDS = ("key", "cas", "result")


class FieldPaths:
    """A step that rewrites records so that each name given with `--field` is the name of a top-level field.

    A field whose own name has a dot or a comma takes precedence.
    """

    def __init__(self, names: Mapping[str, str]) -> None:
        self._groups = {
            name: name.split(",") for role, name in names.items() if role in ROLES_WITH_SEVERAL_FIELDS and "," in name
        }
        self.parts = {part for parts in self._groups.values() for part in parts}
        """The fields that have a role together with others."""
        self._paths = {*names.values(), *self.parts} - self._groups.keys()
        self._parents = {path[:end] for path in self._paths for end, char in enumerate(path) if char == "."}
        self._found: set[str] = set()
        self._bare: dict[str, str] = {}  # for the parent of a value or a result, the path that it can stand for
        for role in ("value", "result"):
            parent, _, member = names.get(role, "").partition(",")[0].rpartition(".")
            if parent and not member.isdecimal():
                self._bare[parent] = f"{parent}.{member}"

    def expand(self, record: Mapping[str, Any]) -> dict[str, Any]:
        """Return the record with the parents of paths replaced by their fields, and with a list for each group."""
        flat = dict(self._flatten(record.items()))
        for name, parts in self._groups.items():
            if name in flat:
                self._found.update([name, *parts])
            elif any(flat.get(part) is not None for part in parts):
                flat[name] = [flat.get(part) for part in parts]
        self._found.update(self._paths.intersection(flat))
        return flat

    def _flatten(self, fields: Iterable[tuple[str, Any]]) -> Iterator[tuple[str, Any]]:
        for name, value in fields:
            is_parent = name in self._parents and isinstance(value, dict | list)
            if name in self._bare and name not in self._paths and value is not None and not isinstance(value, dict):
                yield (
                    self._bare[name],
                    value,
                )  # as when Go's `interface{}` holds a struct in calls, but an int in returns
                continue
            if name in self._paths or not is_parent:
                yield name, value
            if is_parent:
                members = value.items() if isinstance(value, dict) else enumerate(value)
                yield from self._flatten((f"{name}.{str(key).removeprefix(':')}", item) for key, item in members)

    def is_group(self, name: str) -> bool:
        """Return whether the name stands for several fields."""
        return name in self._groups and name not in self._found

    def list_missing(self, name: str) -> list[str]:
        """Return the fields of a name that no record had."""
        return [path for path in self._groups.get(name, [name]) if path not in self._found]
