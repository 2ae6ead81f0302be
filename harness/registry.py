"""Things that are chosen by name and imported on first use: environments, systems and workloads.

A name is one of ours, or one that an installed package offers as an entry point. `find` also takes the user's own code:
`package.module:Class`, or a file such as `kv.py`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from importlib import import_module
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, TypeVar, cast
from zlib import crc32

from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

T = TypeVar("T")


class Registry(Mapping[str, T]):
    """A read-only mapping from names to objects, each given as `module:attribute` and imported when looked up."""

    def __init__(self, homes: Mapping[str, str]) -> None:
        self._homes = homes

    def __getitem__(self, name: str) -> T:
        return cast(T, _imported(self._homes[name]))

    def __contains__(self, name: object) -> bool:
        """Return whether there is such a name, without importing anything."""
        return name in self._homes

    def __iter__(self) -> Iterator[str]:
        return iter(self._homes)

    def __len__(self) -> int:
        return len(self._homes)


class OpenRegistry(Registry[type[T]]):
    """A registry of classes that others may extend."""

    def __init__(self, option: str, base: str, homes: Mapping[str, str]) -> None:
        """`option` is the flag that names a class, and in the plural the group of entry points.

        `base` is the class that all of them extend, as `module:attribute`.
        """
        super().__init__(homes)
        self._option = option
        self._base = base

    @property
    def installed(self) -> Mapping[str, EntryPoint]:
        """The classes that installed packages offer."""
        from importlib.metadata import entry_points  # takes longer to import than many a command

        return {point.name: point for point in entry_points(group=f"splitbrain.{self._option}s")}

    def is_own_code(self, name: str) -> bool:
        """Return whether the name is that of a file or a module: finding it runs the code in there."""
        return name not in self and (":" in name or "/" in name or name.endswith(".py"))

    def require(self, name: str) -> None:
        """Raise `UsageError` if nothing of that name can exist. Runs no code of the user's."""
        if name not in self and not self.is_own_code(name) and name not in self.installed:
            raise self._unknown(name)

    def find(self, name: str) -> type[T]:
        """Return the class of that name. Raises `UsageError` if there is none, or if it cannot be imported."""
        if name in self:
            return self[name]
        try:
            found = self._load(name)
        except (Exception, SystemExit) as error:
            if isinstance(error, UsageError):
                raise
            raise self._error(name, f"cannot be imported: {type(error).__name__}: {error}") from error
        if not self._extends_base(found):
            raise self._error(name, f"not a subclass of splitbrain.{self._base.partition(':')[2]}")
        return cast("type[T]", found)

    def version_of(self, name: str) -> str:
        """Return what tells versions of a class apart: its `version`, that of its package, or a digest of its file.

        An empty text for what comes with splitbrain.
        """
        if name in self:
            return ""
        found = self.find(name)
        if isinstance(own := getattr(found, "version", None), str):
            return own
        if not self.is_own_code(name) and (package := self.installed[name].dist) is not None:
            return package.version
        file = getattr(sys.modules[found.__module__], "__file__", None)
        return f"{crc32(Path(file).read_bytes()):08x}" if file else ""

    def spellings(self, name: str) -> tuple[str, ...]:
        """Return the names of that class in the same file or module: `kv.py:Kv`, and `kv.py` if it has no other."""
        if not self.is_own_code(name):
            return (name,)
        found, place = self.find(name), name.partition(":")[0]
        module = _module(place)
        names = [f"{place}:{attribute}" for attribute, value in vars(module).items() if value is found]
        is_only = self.is_own_code(place) and list(self._classes(module).values()) == [found]
        return (*names, place) if is_only else tuple(names)

    def _extends_base(self, value: object) -> bool:
        return isinstance(value, type) and issubclass(value, cast(type, _imported(self._base)))

    def _load(self, name: str) -> object:
        if self.is_own_code(name):
            place, _, attribute = name.partition(":")
            module = _module(place)
            return getattr(module, attribute) if attribute else self._only_class(name, module)
        if name in (installed := self.installed):
            return installed[name].load()
        raise self._unknown(name)

    def _classes(self, module: ModuleType) -> dict[str, object]:
        """Return the classes that the module defines, by name."""
        return {
            attribute: value
            for attribute, value in vars(module).items()
            if self._extends_base(value) and value.__module__ == module.__name__
        }

    def _only_class(self, name: str, module: ModuleType) -> object:
        """Return the one class that the module defines."""
        classes = self._classes(module)
        if len(classes) != 1:
            names = ", ".join(classes) or "none"
            raise self._error(name, f"must define one {self._option}, or be followed by :Class; it has {names}")
        return next(iter(classes.values()))

    def _unknown(self, name: str) -> UsageError:
        known = ", ".join([*self, *self.installed])
        return self._error(name, f"must be one of {known}, a file such as kv.py, or package.module:Class")

    def _error(self, name: str, problem: str) -> UsageError:
        return UsageError(f"--{self._option} {short(name)}: {short(problem, 500)}")


def _imported(place: str) -> object:
    """Return what `module:attribute` names."""
    module, _, attribute = place.partition(":")
    return getattr(import_module(module), attribute)


def _module(place: str) -> ModuleType:
    return _run_file(Path(place)) if place.endswith(".py") else _import(place)


def _import(name: str) -> ModuleType:
    """Import a module, from the working directory if it is not installed."""
    if (here := str(Path.cwd())) not in sys.path:
        sys.path.append(here)
    return import_module(name)


def _run_file(path: Path) -> ModuleType:
    """Return the module that a file defines. It is run once, and may import its neighbours."""
    path = path.resolve(strict=True)
    name = f"{path.stem}_{crc32(bytes(path)):08x}"
    if name in sys.modules:
        return sys.modules[name]
    if str(path.parent) not in sys.path:
        sys.path.append(str(path.parent))
    spec = spec_from_file_location(name, path)
    assert spec is not None
    assert spec.loader is not None
    module = sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise
    return module
