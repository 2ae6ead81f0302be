"""Check whether recorded histories are linearizable.

    from splitbrain.checkers import History, Operation, check, models

    operations = [
        Operation(process=0, f="write", value=1, call_time=0, return_time=10),
        Operation(process=1, f="read", result=0, call_time=20, return_time=30),
    ]
    print(check(operations, models.register(initial=0)).render())

This package does not depend on `harness`, and accepts histories from any source. Start reading at `api`. The README in
this folder describes the layers of the package, its engines, and why its verdicts can be trusted.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from splitbrain.checkers import history, models
    from splitbrain.checkers.api import check, check_versions
    from splitbrain.checkers.budget import Budget
    from splitbrain.checkers.history import Event, History, HistoryError, Operation
    from splitbrain.checkers.linearizability.indeterminate import unfinished
    from splitbrain.checkers.models import ILLEGAL, Model, ModelError
    from splitbrain.checkers.result import Result, Verdict, merge
    from splitbrain.checkers.violation import Violation

__all__ = [
    "ILLEGAL",
    "Budget",
    "Event",
    "History",
    "HistoryError",
    "Model",
    "ModelError",
    "Operation",
    "Result",
    "Verdict",
    "Violation",
    "check",
    "check_versions",
    "history",
    "merge",
    "models",
    "unfinished",
]

_MODULES = {
    "budget": ("Budget",),
    "linearizability.indeterminate": ("unfinished",),
    "history": ("Event", "History", "HistoryError", "Operation"),
    "api": ("check", "check_versions"),
    "models": ("ILLEGAL", "Model", "ModelError"),
    "result": ("Result", "Verdict", "merge"),
    "violation": ("Violation",),
}
_MODULE_OF = {name: module for module, names in _MODULES.items() for name in names}
"""The module of each public name. Modules are imported on first use, so that a command loads only what it needs."""


def __getattr__(name: str) -> object:
    if name in ("history", "models"):
        return import_module(f"{__name__}.{name}")
    if name not in _MODULE_OF:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    value: object = getattr(import_module(f"{__name__}.{_MODULE_OF[name]}"), name)
    globals()[name] = value
    return value
