"""splitbrain: inject faults into a replicated system, and check that its history is linearizable.

    from splitbrain import Operation, check

    history = [
        Operation(process=0, f="write", value=1, call_time=0, return_time=10),
        Operation(process=1, f="read", result=0, call_time=20, return_time=30),
    ]
    print(check(history, "register").render())

The names in `__all__` are the public API, described in docs/api.md. Everything else may change without notice.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from splitbrain import generators as generators
    from splitbrain import models as models
    from splitbrain import strategies as strategies
    from splitbrain import systems as systems
    from splitbrain.checkers.api import check as check
    from splitbrain.checkers.budget import Budget as Budget
    from splitbrain.checkers.history import Event as Event
    from splitbrain.checkers.history import History as History
    from splitbrain.checkers.history import HistoryError as HistoryError
    from splitbrain.checkers.history import Operation as Operation
    from splitbrain.checkers.linearizability.indeterminate import unfinished as unfinished
    from splitbrain.checkers.models import ILLEGAL as ILLEGAL
    from splitbrain.checkers.models import Illegal as Illegal
    from splitbrain.checkers.models import Model as Model
    from splitbrain.checkers.models import ModelError as ModelError
    from splitbrain.checkers.models.model import Anomaly as Anomaly
    from splitbrain.checkers.models.model import Projections as Projections
    from splitbrain.checkers.result import Failure as Failure
    from splitbrain.checkers.result import Result as Result
    from splitbrain.checkers.result import Verdict as Verdict
    from splitbrain.checkers.violation import Violation as Violation
    from splitbrain.harness.clients.base import Definite as Definite
    from splitbrain.harness.clients.base import Indefinite as Indefinite
    from splitbrain.harness.clients.base import Mismatch as Mismatch
    from splitbrain.harness.clients.base import Versioned as Versioned
    from splitbrain.harness.compose.system import ComposeSystem as ComposeSystem
    from splitbrain.harness.generator.context import Template as Template
    from splitbrain.harness.generator.explicit import ScheduledOperation as ScheduledOperation
    from splitbrain.harness.generator.interpreter import Completion as Completion
    from splitbrain.harness.nemesis.explicit_schedule import FaultWindow as FaultWindow
    from splitbrain.harness.nodes.location import NodeLocation as NodeLocation
    from splitbrain.harness.systems.base import NodeStatus as NodeStatus
    from splitbrain.harness.systems.base import System as System
    from splitbrain.harness.systems.checks import Check as Check
    from splitbrain.harness.systems.faults import Fault as Fault
    from splitbrain.harness.systems.faults import SkipFault as SkipFault
    from splitbrain.harness.systems.helpers import Helper as Helper
    from splitbrain.harness.testing.assertions import assert_linearizable as assert_linearizable
    from splitbrain.harness.testing.recorder import Recorder as Recorder
    from splitbrain.harness.testing.run import Run as Run
    from splitbrain.harness.testing.run import simulate as simulate
    from splitbrain.harness.workloads.base import Workload as Workload
    from splitbrain.harness.workloads.objects import ObjectWorkload as ObjectWorkload

    __version__: str

_MODULES = {
    "checkers.budget": ("Budget",),
    "checkers.linearizability.indeterminate": ("unfinished",),
    "checkers.history": ("Event", "History", "HistoryError", "Operation"),
    "checkers.api": ("check",),
    "checkers.models": ("ILLEGAL", "Illegal", "Model", "ModelError"),
    "checkers.models.model": ("Anomaly", "Projections"),
    "checkers.result": ("Failure", "Result", "Verdict"),
    "checkers.violation": ("Violation",),
    "harness.compose.system": ("ComposeSystem",),
    "harness.nodes.location": ("NodeLocation",),
    "harness.generator.context": ("Template",),
    "harness.generator.interpreter": ("Completion",),
    "harness.generator.explicit": ("ScheduledOperation",),
    "harness.nemesis.explicit_schedule": ("FaultWindow",),
    "harness.systems.base": ("NodeStatus", "System"),
    "harness.clients.base": ("Definite", "Indefinite", "Mismatch", "Versioned"),
    "harness.systems.checks": ("Check",),
    "harness.systems.faults": ("Fault", "SkipFault"),
    "harness.systems.helpers": ("Helper",),
    "harness.testing.assertions": ("assert_linearizable",),
    "harness.testing.recorder": ("Recorder",),
    "harness.testing.run": ("Run", "simulate"),
    "harness.version": ("__version__",),
    "harness.workloads.base": ("Workload",),
    "harness.workloads.objects": ("ObjectWorkload",),
}
_MODULE_BY_NAME = {name: module for module, names in _MODULES.items() for name in names}
"""The module of each public name. It is imported on first use, so that `import splitbrain` is fast."""

_SUBMODULES = {
    "generators": "harness.generator",
    "models": "checkers.models",
    "strategies": "harness.testing.strategies",
    "systems": "systems",
}
"""Public names that are modules themselves."""

__all__ = sorted([*_MODULE_BY_NAME, *_SUBMODULES])


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module = import_module(f"{__name__}.{_SUBMODULES.get(name) or _MODULE_BY_NAME[name]}")
    value: object = module if name in _SUBMODULES else getattr(module, name)
    globals()[name] = value
    return value


def __dir__() -> list[str]:
    return __all__
