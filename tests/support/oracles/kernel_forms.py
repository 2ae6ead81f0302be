"""Run the kernels as plain Python in a process that has loaded their compiled form."""

import pkgutil
import sys
from contextlib import contextmanager
from functools import cache
from importlib import import_module, reload

import pytest

from splitbrain import checkers
from splitbrain.checkers.kernels import loader


@cache
def list_replacements():
    """Return (module, name, source form) for every name in the checker that refers to a compiled kernel."""
    modules = [import_module(found.name) for found in pkgutil.walk_packages(checkers.__path__, loader.CHECKERS)]
    names = dict.fromkeys(name for names in loader.SOURCES.values() for name in names)
    kernels = [sys.modules[loader.CHECKERS + name] for name in names]
    loaded = {module: dict(vars(module)) for module in kernels}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(loader, "load_extension", lambda _: None)
        sources = {name: value for module in loaded for name, value in vars(reload(module)).items()}
    for module, contents in loaded.items():
        vars(module).update(contents)
    return [
        (module, name, sources[value.__name__])
        for module in modules
        for name, value in vars(module).items()
        if str(getattr(value, "__module__", "")).startswith(loader.PACKAGE)
    ]


@contextmanager
def uncompiled(same_engines=False):
    """Within the block, the checker works as it does where there was no C compiler.

    With `same_engines`, it still chooses the engines that suit compiled kernels, whose indexes Python then checks.
    """
    with pytest.MonkeyPatch.context() as patch:
        for module, name, source in list_replacements():
            patch.setattr(module, name, source)
        patch.setattr(loader, "explain_uncompiled", lambda: None)  # or pytest would advise compiling them
        if not same_engines:
            patch.setattr(loader, "load_extension", lambda _: None)
        yield
