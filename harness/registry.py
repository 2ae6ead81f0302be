"""Registries of environments, systems and workloads, which are selected by name and imported on first use.

A name is either built in or an entry point of an installed package. `find` also accepts user code:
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
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

T = TypeVar("T")


class Registry(Mapping[str, T]):
    """A read-only mapping from names to objects, each given as `module:attribute` and imported when looked up."""

    def __init__(self, locations: Mapping[str, str]) -> None:
        self._locations = locations

    def __getitem__(self, name: str) -> T:
        return cast(T, _import_attribute(self._locations[name]))

    def __contains__(self, name: object) -> bool:
        """Return whether there is such a name, without importing anything."""
        return name in self._locations

    def __iter__(self) -> Iterator[str]:
        return iter(self._locations)

    def __len__(self) -> int:
        return len(self._locations)


class OpenRegistry(Registry[type[T]]):
    """A registry of classes that entry points and user code can extend."""

    def __init__(self, option: str, base: str, locations: Mapping[str, str]) -> None:
        """`option` is the flag that selects a class; its plural names the entry point group.

        `base` is the required base class, as `module:attribute`.
        """
        super().__init__(locations)
        self._option = option
        self._base = base

    @property
    def installed(self) -> Mapping[str, EntryPoint]:
        """The classes that installed packages offer."""
        from importlib.metadata import entry_points  # importing this takes longer than many commands

        return {point.name: point for point in entry_points(group=f"splitbrain.{self._option}s")}

    def is_user_code(self, name: str) -> bool:
        """Return whether the name refers to a user's file or module, which `find` would execute."""
        return name not in self and (":" in name or "/" in name or name.endswith(".py"))

    def require(self, name: str) -> None:
        """Raise `UsageError` if the name cannot refer to any class. Does not execute user code."""
        if name not in self and not self.is_user_code(name) and name not in self.installed:
            raise self._build_unknown_name_error(name)

    def find(self, name: str) -> type[T]:
        """Return the class of that name, executing user code if the name refers to it.

        Raises `UsageError` if there is none, if it cannot be imported, or if it does not extend the base class.
        """
        if name in self:
            return self[name]
        try:
            cls = self._load(name)
        except (Exception, SystemExit) as error:
            if isinstance(error, UsageError):
                raise
            raise self._error(name, f"cannot be imported: {type(error).__name__}: {error}") from error
        if not self._extends_base(cls):
            raise self._error(name, f"not a subclass of splitbrain.{self._base.partition(':')[2]}")
        return cast("type[T]", cls)

    def version_of(self, name: str) -> str:
        """Return the version of a class that is not built in: that of its package, or a checksum of its file."""
        cls = self.find(name)
        if not self.is_user_code(name) and (package := self.installed[name].dist) is not None:
            return package.version
        file = getattr(sys.modules[cls.__module__], "__file__", None)
        return f"{crc32(Path(file).read_bytes()):08x}" if file else ""

    def equivalent_names(self, name: str) -> tuple[str, ...]:
        """Return all names for the class in its file or module: `kv.py:Kv`, and `kv.py` if it is the only class."""
        if not self.is_user_code(name):
            return (name,)
        cls = self.find(name)
        location = name.partition(":")[0]
        module = _load_module(location)
        names = [f"{location}:{attribute}" for attribute, value in vars(module).items() if value is cls]
        is_only = self.is_user_code(location) and list(self._find_subclasses(module).values()) == [cls]
        return (*names, location) if is_only else tuple(names)

    def _extends_base(self, value: object) -> bool:
        """Return whether the value is a subclass of the registry's base class."""
        return isinstance(value, type) and issubclass(value, cast(type, _import_attribute(self._base)))

    def _load(self, name: str) -> object:
        """Import and return the object that a user's file, a module or an entry point provides under this name."""
        if self.is_user_code(name):
            location, _, attribute = name.partition(":")
            module = _load_module(location)
            return getattr(module, attribute) if attribute else self._find_single_class(name, module)
        if name in (installed := self.installed):
            return installed[name].load()
        raise self._build_unknown_name_error(name)

    def _find_subclasses(self, module: ModuleType) -> dict[str, object]:
        """Return the subclasses of the registry's base class that the module defines, by name."""
        return {
            attribute: value
            for attribute, value in vars(module).items()
            if self._extends_base(value) and value.__module__ == module.__name__
        }

    def _find_single_class(self, name: str, module: ModuleType) -> object:
        """Return the module's only subclass of the base class. Raises `UsageError` if it has none or several."""
        classes = self._find_subclasses(module)
        if len(classes) != 1:
            names = ", ".join(classes) or "none"
            raise self._error(name, f"must define one {self._option}, or be followed by :Class; it has {names}")
        return next(iter(classes.values()))

    def _build_unknown_name_error(self, name: str) -> UsageError:
        known = ", ".join([*self, *self.installed])
        return self._error(name, f"must be one of {known}, a file such as kv.py, or package.module:Class")

    def _error(self, name: str, problem: str) -> UsageError:
        """Return a `UsageError` of the form `--option name: problem`."""
        return UsageError(f"--{self._option} {short(name)}: {short(problem, 500)}")


def _import_attribute(location: str) -> object:
    """Return what `module:attribute` names."""
    module, _, attribute = location.partition(":")
    return getattr(import_module(module), attribute)


def _load_module(location: str) -> ModuleType:
    return _load_file(Path(location)) if location.endswith(".py") else _import_user_module(location)


def _import_user_module(name: str) -> ModuleType:
    """Import a module, after appending the working directory to `sys.path`."""
    if (cwd := str(Path.cwd())) not in sys.path:
        sys.path.append(cwd)
    return import_module(name)


def _load_file(path: Path) -> ModuleType:
    """Load a Python file as a module. It is executed once, and its directory is appended to `sys.path`."""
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
