"""Replace the functions of built-in modules, and the methods of built-in classes."""

from __future__ import annotations

import ctypes
import os
import posix
from collections.abc import Mapping
from types import ModuleType
from typing import Any, NoReturn

from . import channel as channel

_TYPE_FLAGS_OFFSET = 168
_IMMUTABLE_TYPE = 1 << 8
_CAPABILITY_SETS: tuple[set[Any], ...] = (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks)


def replace_functions(module: ModuleType, functions: Mapping[str, Any]) -> None:
    """Replace functions of a module.

    As static methods they behave like the built-in ones in a class body, as in `converter = time.localtime`.
    """
    for name, function in functions.items():
        replacement = staticmethod(function)
        for capable in _CAPABILITY_SETS:
            if getattr(module, name, None) in capable:
                capable.add(replacement)
        setattr(module, name, replacement)


def replace_method(cls: type, name: str, method: object) -> None:
    """Replace a method, even of a class that is written in C. A subclass would not pass for the class everywhere."""
    flags = ctypes.c_ulong.from_address(id(cls) + _TYPE_FLAGS_OFFSET)
    assert flags.value == cls.__flags__, "the layout of classes has changed"
    flags.value &= ~_IMMUTABLE_TYPE
    setattr(cls, name, method)


def refuse_functions(module: ModuleType, names: str, reason: str) -> None:
    """Make these functions of a module end the run."""

    def refuse(*arguments: object, **keywords: object) -> NoReturn:
        channel.refuse(reason)

    refusals = dict.fromkeys(names.split(), refuse)
    replace_functions(module, refusals)
    if module is os:
        replace_functions(posix, refusals)
