"""Import aliases for the module names of earlier versions, so that programs written against them keep working.

0.1.0 had the top-level packages `checkers`, `harness` and `raft_impl`. The directory `old` has packages with these
names, and `splitbrain.pth` puts it last on the import path. A user's package of the same name therefore always wins,
and in a namespace package the user's modules are found first.
"""

from __future__ import annotations

import sys
import warnings
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec, module_from_spec
from pathlib import Path
from types import ModuleType

FOLDER = str(Path(__file__).with_name("old"))
PACKAGES = ("checkers", "harness", "raft_impl")
_MOVED = {
    "splitbrain.checkers.model": "splitbrain.checkers.models.model",
    "splitbrain.harness.interpreter": "splitbrain.harness.generator.interpreter",
    # Users may have extended a built-in adapter, and imported what it does.
    "splitbrain.harness.environments.location": "splitbrain.harness.nodes.location",
    "splitbrain.harness.escape": "splitbrain.harness.safety.escape",
    "splitbrain.harness.seeds": "splitbrain.harness.systems.run_state",
    "splitbrain.harness.timeouts": "splitbrain.harness.nodes.timeouts",
    "splitbrain.harness.systems.client": "splitbrain.harness.clients.base",
    **{
        f"splitbrain.harness.systems.{name}": f"splitbrain.harness.systems.builtin.{name}"
        for name in ("raft", "etcd", "redis", "postgresql", "zookeeper", "nats")
    },
}


def find_alias_spec(name: str) -> ModuleSpec | None:
    """Return the import spec for an old module name, or None if it is not one. Called only after other finders fail."""
    if name in PACKAGES:  # where no .pth file is read, such as in a directory on PYTHONPATH
        return PathFinder.find_spec(name, [FOLDER])
    qualified = f"splitbrain.{name}" if name.startswith(PACKAGES) else name
    new_name = _MOVED.get(qualified, qualified)
    try:
        return None if new_name == name or find_spec(new_name) is None else ModuleSpec(name, _AliasLoader(new_name))
    except ModuleNotFoundError:  # its parent package does not exist
        return None


class _AliasLoader(Loader):
    """Loads an alias as the same module object as its new name, so that its classes are not defined twice."""

    def __init__(self, new_name: str) -> None:
        self._new_name = new_name

    def create_module(self, spec: ModuleSpec) -> None:
        """Use Python's default module creation."""

    def exec_module(self, module: ModuleType) -> None:
        warn(module.__name__, self._new_name)
        sys.modules[module.__name__] = import_module(self._new_name)


def warn(old_name: str, new_name: str) -> None:
    """Issue a deprecation warning with the new name, once for each import site."""
    warnings.warn(f"{old_name} is now {new_name}; see docs/compatibility.md", DeprecationWarning, stacklevel=3)


def forward_old_package(package: ModuleType) -> None:
    """Forward an old package's attributes to its replacement, unless another package of that name is on the path."""
    name, folder = package.__name__, Path(str(package.__file__)).parents[1]
    other_spec = PathFinder.find_spec(name, [entry for entry in sys.path if entry != str(folder)])
    if other_spec is not None and other_spec.loader is not None:
        sys.modules[name] = module_from_spec(other_spec)
        other_spec.loader.exec_module(sys.modules[name])
        return

    def get(attribute: str) -> object:
        new_package = import_module(f"splitbrain.{name}")
        if attribute.startswith("__") or not hasattr(new_package, attribute):
            raise AttributeError(f"module {name!r} has no attribute {attribute!r}")
        is_public = attribute in import_module("splitbrain").__all__
        warn(f"{name}.{attribute}", f"splitbrain.{attribute}" if is_public else f"splitbrain.{name}.{attribute}")
        return getattr(new_package, attribute)

    folders = other_spec.submodule_search_locations if other_spec is not None else None
    package.__path__ = [*(folders or ()), *package.__path__]
    package.__dict__["__getattr__"] = get
