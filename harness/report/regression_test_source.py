"""Generate the source of a pytest file that turns a failed run into a regression test.

The generated code uses only the public API. Data from the run appears only in Python literals or, escaped, in the
docstring.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pprint import pformat

import msgspec
from msgspec import UNSET

from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.history.hashable_values import Boolean
from splitbrain.checkers.result import Isolation
from splitbrain.harness.escape import docstring, python
from splitbrain.harness.options import is_omitted
from splitbrain.harness.report.regression_history_and_model import ExportedHistory
from splitbrain.harness.run.replay_artefact import Artefact
from splitbrain.harness.test import Test

_WIDTH = 100

_SIMULATED_TEMPLATE = '''"""{title}

The simulator repeats the run from its seed, so the test fails until the bug is fixed.
"""

import pytest


@pytest.mark.splitbrain(
{options})
def {name}(splitbrain_run):
    splitbrain_run.assert_valid()
'''

_RECORDED_TEMPLATE = '''"""{title}

The failing part of a history that was {where}: no order
of these operations explains their results. The recorded history never changes, so this test must keep failing; if it
passes, the checker has changed. `splitbrain replay` tries the faults again.
"""

import pytest

from splitbrain import Operation, assert_linearizable, models

MODEL = {model}
WINDOW = [
{window}]


@pytest.mark.xfail(raises=AssertionError, strict=True, reason={reason})
def {name}():
    assert_linearizable(WINDOW, MODEL)
'''

_TRANSACTIONS_TEMPLATE = '''"""{title}

All steps on the keys of an anomaly that was {where}.
The recorded history never changes, so this test must keep failing. `splitbrain replay` tries the faults again.
"""

import pytest

from splitbrain import Operation, check

TRANSACTIONS = [
{window}]


@pytest.mark.xfail(raises=AssertionError, strict=True, reason={reason})
def {name}():
    result = check(TRANSACTIONS, {model}, isolation={level})
    assert result.verdict != "invalid", result.render()
'''


def render_simulated_test(artefact: Artefact) -> str:
    """Return a test that repeats the run from its seed, and fails as long as the run does."""
    options = "".join(f"    {name}={value},\n" for name, value in _format_marker_arguments(artefact.definition).items())
    return _SIMULATED_TEMPLATE.format(title=_format_title(artefact), name=_format_test_name(artefact), options=options)


def render_recorded_test(artefact: Artefact, history: ExportedHistory) -> str:
    """Return a test that checks recorded operations. Only a changed checker could make it pass."""
    provenance = f"recorded on {artefact.definition.environment} nodes by splitbrain {artefact.version}"
    return _RECORDED_TEMPLATE.format(
        title=_format_title(artefact),
        name=_format_test_name(artefact),
        where=docstring(provenance),
        reason=python(f"{provenance}, seed {artefact.seed}"),
        model=history.expression,
        window="".join(f"    {_format_operation(operation)},\n" for operation in history.operations),
    )


def render_transactions_test(artefact: Artefact, history: History, isolation: Isolation) -> str:
    """Return a test that checks the history, restricted to the keys that the anomaly's transactions use."""
    assert isolation.violation is not None
    ranks = {op.call_rank for op in isolation.violation.window}
    keys = {step[1] for op in history if op.call_rank in ranks for step in op.value}

    def on_keys(steps: Sequence[Sequence[object]] | None) -> object:
        return steps and tuple(step for step in steps if step[1] in keys)

    projected = [msgspec.structs.replace(op, value=on_keys(op.value), result=on_keys(op.result)) for op in history]
    provenance = f"recorded on {artefact.definition.environment} nodes by splitbrain {artefact.version}"
    return _TRANSACTIONS_TEMPLATE.format(
        title=_format_title(artefact),
        name=_format_test_name(artefact),
        where=docstring(provenance),
        reason=python(f"{provenance}, seed {artefact.seed}"),
        model=python(isolation.model),
        level=python(isolation.level),
        window="".join(f"    {_format_operation(op)},\n" for op in projected if op.value),
    )


def _format_marker_arguments(test: Test) -> Mapping[str, str]:
    """Return the arguments of the pytest marker for a test, as Python. A schedule replaces `nemesis`."""
    options = {name: value for name, value in test.options().items() if not is_omitted(name, value)}
    options["seeds"] = [test.seed]
    if test.schedule is not None:
        del options["nemesis"]
        options["schedule"] = msgspec.to_builtins(list(test.schedule))
    if test.operations is not None:
        options["operations"] = msgspec.to_builtins(list(test.operations))
    return {name: _format_literal(value) for name, value in options.items()}


def _format_literal(value: object) -> str:
    if isinstance(value, str):
        return python(value)
    return pformat(value, width=_WIDTH, sort_dicts=False).replace("\n", "\n    ")


def _format_operation(operation: Operation) -> str:
    """Return the operation as Python source, without default values.

    Ranks are written in place of times, because the order of events is defined by their position in the history, which
    their timestamps may contradict.
    """
    fields = {
        "process": operation.process,
        "f": operation.f,
        "key": operation.key,
        "value": _unwrap_value(operation.value),
        "result": _unwrap_value(operation.result),
        "status": operation.status,
        "version": operation.version,
        "actual": _unwrap_value(operation.actual),
        "error": operation.error,
        "call_time": operation.call_rank,
        "return_time": operation.return_rank if operation.returned else None,
    }
    defaults = {**dict.fromkeys(fields), "status": "ok", "actual": UNSET, "process": -1}
    return f"Operation({', '.join(f'{name}={value!r}' for name, value in fields.items() if value != defaults[name])})"


def _unwrap_value(value: object) -> object:
    """Return the value as plain Python: `freeze` wraps booleans so that they do not equal numbers."""
    if isinstance(value, tuple):
        return tuple(_unwrap_value(item) for item in value)
    if isinstance(value, Mapping):
        return {_unwrap_value(key): _unwrap_value(item) for key, item in value.items()}
    return value.value if isinstance(value, Boolean) else value


def _format_title(artefact: Artefact) -> str:
    failure = artefact.failure or "a run that passed"
    provenance = f"recorded by splitbrain {artefact.version}"
    return docstring(f"{failure}: {artefact.definition.name}, seed {artefact.seed}, {provenance}.")


def _format_test_name(artefact: Artefact) -> str:
    words = f"{artefact.definition.name}_seed_{artefact.seed}"
    return "test_" + re.sub(r"[^A-Za-z0-9_]+", "_", words).lower()
