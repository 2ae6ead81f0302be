"""The numba backend, which compiles kernels and runs them on numpy arrays.

Kernels are compiled from their plain Python source. numba caches the machine code on disk, so that only the first run
waits for the compiler.
"""

import os
import sys
from array import array
from collections.abc import Callable, Mapping, MutableSequence
from functools import cache
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any, cast

import numba
import numpy as np
from numba.core import event

from splitbrain.checkers.budget import interruptible, pause_clock, resume_clock
from splitbrain.checkers.jit.python_backend import Backend, Integers, Kernel

if TYPE_CHECKING:
    Words = array[int]

Functions = Mapping[str, Callable[..., Any]]
Jit = Callable[[Any], Any]


class _CompilerListener(event.Listener):
    """Keeps compilation out of the time budget.

    numba holds its compiler lock to compile and to load cached code, and reports it in the thread that asks for it.
    """

    def on_start(self, event: object) -> None:
        """Pause the check's clock while numba compiles."""
        pause_clock()

    def on_end(self, event: object) -> None:
        """Resume the check's clock after compilation."""
        resume_clock()


event.register("numba:compiler_lock", _CompilerListener())  # type: ignore[no-untyped-call]


@numba.njit(inline="always")
def _iterate_without_clock(items: Integers) -> Integers:
    """Replace `budget.interruptible` in compiled code, where a pass ends too soon to need the clock."""
    return items


def compile_modules(modules: tuple[ModuleType, ...], jit: Callable[[str], Jit]) -> Functions:
    """Return compiled copies of the modules' functions, which call each other. `jit(name)` is the decorator of each.

    The modules share one namespace, so their names must be distinct. The modules themselves are not changed.
    """
    module_names = {module.__name__ for module in modules}
    namespace = {name: value for module in modules for name, value in vars(module).items()}
    namespace[interruptible.__name__] = _iterate_without_clock
    # numba recompiles a function when its own file changes, but each function here may inline any of the modules.
    newest = max((str(module.__file__) for module in modules), key=os.path.getmtime)
    for name, function in list(namespace.items()):
        if isinstance(function, FunctionType) and function.__module__ in module_names:
            copy = FunctionType(function.__code__.replace(co_filename=newest), namespace, name)
            copy.__module__, copy.__qualname__ = function.__module__, function.__qualname__
            namespace[name] = jit(name)(copy)
    return namespace


def jit_with_cache(function: Callable[..., Any], /, **options: bool) -> object:
    """Return the compiled function. Its machine code is cached on disk if numba finds a writable directory."""
    njit: Callable[..., Jit] = numba.njit
    try:
        return njit(cache=True, **options)(function)
    except RuntimeError:  # for example, installed by root and run by a user without a home directory
        return njit(**options)(function)


@cache
def _compile_module(module: str, **options: bool) -> Functions:
    """Return the compiled functions of a kernel module, with those that they call in other modules."""
    modules = _list_with_dependencies(sys.modules[module])
    return compile_modules(modules, lambda _: lambda function: jit_with_cache(function, **options))


def _list_with_dependencies(module: ModuleType) -> tuple[ModuleType, ...]:
    """Return the kernel modules from which this one imports functions, directly or not, and then itself."""
    functions = [
        value for value in vars(module).values() if isinstance(value, FunctionType) and value is not interruptible
    ]
    names = sorted({function.__module__ for function in functions} - {module.__name__})
    direct = [sys.modules[name] for name in names if name.startswith("splitbrain.")]
    return (*(dependency for other in direct for dependency in _list_with_dependencies(other)), module)


class NumbaBackend(Backend):
    """Compiles kernels, and creates numpy arrays of machine words for them. `Backend` documents the methods."""

    compiled = True
    word_bytes = 8

    def compile(self, kernel: Kernel) -> Kernel:
        return cast(Kernel, _compile_module(kernel.__module__)[kernel.__name__])

    def compile_inline(self, kernel: Kernel) -> Kernel:
        return cast(Kernel, _compile_module(kernel.__module__, forceinline=True, _nrt=False)[kernel.__name__])

    def filled(self, size: int, value: int) -> Integers:
        return np.full(size, value, dtype=np.int64) if value else np.zeros(size, dtype=np.int64)

    def array(self, values: Any) -> Integers:  # noqa: ANN401
        if isinstance(values, range):  # which numpy would read one by one
            return np.arange(values.start, values.stop, values.step, dtype=np.int64)
        return np.array(values, dtype=np.int64)

    def view(self, values: Any) -> Integers:  # noqa: ANN401
        return np.frombuffer(values, dtype=f"i{values.itemsize}")

    def view_bytes(self, blob: bytes | bytearray) -> Integers:
        return np.frombuffer(blob or b"\0", dtype=np.uint8)

    def writable_view(self, values: Integers) -> MutableSequence[int]:
        return cast(MutableSequence[int], memoryview(values))

    def gather(self, values: Integers, indexes: Integers) -> Integers:
        return np.asarray(values, dtype=np.int64)[indexes]

    def to_list(self, values: Integers) -> list[int]:
        elements: list[int] = values.tolist()
        return elements

    def to_words(self, values: Integers) -> "Words":
        return array("q", np.ascontiguousarray(values, dtype=np.int64).tobytes())

    def renumber(self, *columns: "Words") -> tuple[Integers, int]:
        distinct, numbers = np.unique(np.concatenate([self.view(column) for column in columns]), return_inverse=True)
        return numbers.reshape(-1), len(distinct)

    def argsort(self, *keys: Integers) -> Integers:
        return np.lexsort(keys[::-1]) if len(keys) > 1 else np.argsort(keys[0], kind="stable")

    def partition_intervals(self, starts: Integers, ends: Integers) -> tuple[Integers, Integers]:
        is_forward = starts < ends
        forwards, backwards = np.flatnonzero(is_forward), np.flatnonzero(~is_forward)
        return forwards[np.argsort(starts[forwards])], backwards[np.argsort(ends[backwards])]
