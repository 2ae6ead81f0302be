"""Stand-ins for the decorators of Cython's pure Python mode, so that kernels run where Cython is not installed.

Whatever Python code may use is replaced by its compiled form, if there is one.
"""

from collections.abc import Callable
from typing import Any, TypeVar

from splitbrain.checkers.kernels.loader import find_compiled

Definition = TypeVar("Definition", bound=Callable[..., Any])


def cfunc(function: Definition) -> Definition:
    """Mark a function that only other kernels call."""
    return function


def ccall(function: Definition) -> Definition:
    """Mark a function that Python code calls too."""
    return find_compiled(function)


def boundscheck(_: bool) -> Callable[[Definition], Definition]:
    """Mark a function of the search that checks its indexes, as those that first read a history do."""
    return cfunc


def cclass(record: Definition) -> Definition:
    """Mark a dataclass whose fields kernels access.

    Once compiled, a field of type `Words` yields a view of the array that was stored, which can only be indexed and
    sliced. A Python loop over many elements should wrap it in a `memoryview`, which is faster.
    """
    return find_compiled(record)
