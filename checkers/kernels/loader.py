"""Load the extension modules into which the kernels were compiled, and tell users if there are none."""

import os
from collections.abc import Callable
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, TypeVar
from zlib import crc32

Definition = TypeVar("Definition", bound=Callable[..., Any])

PACKAGE = "splitbrain.compiled"
CHECKERS = "splitbrain.checkers."
SOURCES = {
    "columns": ("history.columnar.kernels", "history.columnar.strings"),
    "edn": tuple(f"formats.edn.kernels.{module}" for module in ("values", "json", "maps", "lines")),
    "queue": tuple(f"linearizability.queue.{module}" for module in ("heap", "sweep", "queue_kernel", "stack_kernel")),
    "register": ("linearizability.register.kernel",),
    "replay": ("linearizability.queue.heap", "linearizability.witness_kernel"),
    "search": tuple(
        f"linearizability.search.kernels.{module}"
        for module in ("layout", "vector_set", "bytecode", "trie", "transitions", "pruning", "frontier", "keys", "dfs")
    ),
    "transactions": tuple(
        f"transactions.kernels.{module}" for module in ("dependencies", "json_scan", "graph", "schedule")
    ),
}
"""The modules of `checkers` that make up each extension module."""

SLOW_CHECK_S = 2.0

advice_given: list[str] = []
"""The advice that this process has logged, if any."""


def source_path(module: str) -> Path:
    """Return the file of a module of `checkers`."""
    return Path(__file__).parent.parent.joinpath(*module.split(".")).with_suffix(".py")


def compute_checksum(modules: list[str]) -> int:
    """Return a checksum of the source files of these modules."""
    return crc32(b"".join(source_path(module).read_bytes() for module in modules))


def are_switched_off() -> bool:
    """Return whether the user wants the kernels to run as plain Python."""
    return os.environ.get("SPLITBRAIN_KERNELS") == "python"


@cache
def load_extension(algorithm: str) -> ModuleType | None:
    """Return the extension module, or None if it cannot be imported, is switched off or is older than its sources."""
    if are_switched_off():
        return None
    try:
        extension = import_module(f"{PACKAGE}.{algorithm}")
        # After an edit or a `git pull`, old machine code could disagree with the Python code that calls it.
        return extension if compute_checksum(extension.DEPENDENCIES) == extension.CHECKSUM else None
    except (ImportError, OSError):
        return None


def is_compiled(algorithm: str) -> bool:
    """Return whether the kernels of an algorithm run as machine code."""
    return load_extension(algorithm) is not None


def find_compiled(definition: Definition) -> Definition:
    """Return the compiled form of a kernel's function or class, or the definition itself if there is none."""
    module = definition.__module__.removeprefix(CHECKERS)
    extension = load_extension(next(algorithm for algorithm, modules in SOURCES.items() if module in modules))
    return definition if extension is None else getattr(extension, definition.__name__)


def find_uncompiled() -> list[str]:
    """Return the algorithms whose kernels run as plain Python."""
    return [algorithm for algorithm in SOURCES if not is_compiled(algorithm)]


def advise_compilation() -> str:
    """Return how to compile the kernels on this machine."""
    from splitbrain.checkers.distribution import advise_installation  # most checks need no advice

    return (
        f"get a compiler ({advise_installation('gcc', 'python3-dev')}), and then run in a checkout of splitbrain "
        "either `make setup` or `SPLITBRAIN_COMPILE=require pip install --force-reinstall --no-deps .`"
    )


def explain_uncompiled() -> tuple[str, str] | None:
    """Return why kernels run as plain Python and what to do about it, or None if all are compiled."""
    if are_switched_off():
        return "switched off by SPLITBRAIN_KERNELS=python", "unset SPLITBRAIN_KERNELS"
    uncompiled = find_uncompiled()
    if not uncompiled:
        return None
    which = "" if len(uncompiled) == len(SOURCES) else f" ({', '.join(uncompiled)})"
    return f"missing or out of date{which}", advise_compilation()


def advise_if_slow(seconds: float, has_timed_out: bool = False) -> None:
    """After a slow check in plain Python, log how to compile the kernels, once per process.

    Unless the program has configured logging, that prints the advice to standard error.
    """
    if (seconds > SLOW_CHECK_S or has_timed_out) and not advice_given and (explanation := explain_uncompiled()):
        import logging  # slow to import

        cause, remedy = explanation
        advice_given.append(f"note: checking is much faster with compiled kernels, which are {cause}; {remedy}")
        logging.getLogger("splitbrain").warning(advice_given[0])
