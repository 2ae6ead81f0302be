"""Run the custom checks of an adapter, and convert what they return or raise to rows of the results."""

from __future__ import annotations

import copy
import inspect
import traceback
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from splitbrain.checkers.history import Event, History
from splitbrain.checkers.result import Failure, Verdict
from splitbrain.harness.checks.outcome import (
    MAX_REASON_LENGTH,
    Check,
    CheckFailure,
    DescribedViolation,
    bound_detail,
    convert_failures,
    failed_check,
)
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import Connections
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems import checks
from splitbrain.harness.systems.base import System

_RULE = "the custom check failed"
"""Messages name keys, values and nodes, so the check's name is all that a stable signature can have."""

Declared = checks.Check | type[checks.Check]


class _MissingInput(BaseException):
    """A check asked for something that this run cannot provide. `except Exception` in the check must not hide that."""


class _NodeLogs(Mapping[Node, str]):
    """The fetched `node.log` of each node. A check that does not read a missing log is not affected by it."""

    def __init__(self, run: Path, nodes: Sequence[Node]) -> None:
        self._paths = {node: run / node / "node.log" for node in nodes}

    def __getitem__(self, node: Node) -> str:
        from splitbrain.harness.agent.processes.supervisor import is_shortened  # most simulated runs need none of it

        try:
            if is_shortened(self._paths[node]):
                advice = "log less, or use `fatal_log_patterns`"
                raise _MissingInput(f"it reads {node}/node.log, whose middle was removed for its size; {advice}")
            return self._paths[node].read_text(encoding="utf-8", errors="replace")
        except OSError:
            raise _MissingInput(f"it reads {node}/node.log, which could not be fetched") from None

    def __iter__(self) -> Iterator[Node]:
        return iter(self._paths)

    def __len__(self) -> int:
        return len(self._paths)


class _UnrecoveredNodes(Sequence[NodeLocation]):
    """A stand-in for the nodes of a cluster that has not recovered.

    Their replicas may well differ, and a check that compared them would report the same failure a second time.
    """

    def __getitem__(self, index: int | slice) -> Any:  # noqa: ANN401 - it never returns
        raise _MissingInput("it uses the live nodes, but the cluster did not recover")

    def __len__(self) -> int:
        return len(self[:])


async def run_custom_checks(
    system: System, environment: Environment, events: Sequence[Event], run: Path, live: Sequence[Node] | None
) -> dict[str, Check]:
    """Fetch the logs to `run`, run the system's checks one after the other, and return their rows by name.

    `live` are the nodes of the recovered cluster; None if it has not recovered.
    """
    await environment.fetch(run)
    return await environment.call_adapter(_run_checks, system, environment, events, run, live)


async def _run_checks(
    system: System, environment: Connections, events: Sequence[Event], run: Path, live: Sequence[Node] | None
) -> dict[str, Check]:
    logs = _NodeLogs(run, environment.nodes)
    rows = {}
    for declared in checks.list_checks(system):
        nodes = _UnrecoveredNodes() if live is None else [environment.location(node) for node in live]
        rows[declared.name] = await _run_with_timeout(declared, system, events, logs, nodes)
    return rows


async def _run_with_timeout(
    declared: Declared, system: System, events: Sequence[Event], logs: _NodeLogs, nodes: Sequence[NodeLocation]
) -> Check:
    """Run one check in a thread, and return its row."""
    import asyncio  # imported late, since most simulated runs do not need it
    import threading

    from splitbrain.harness.clients.threads import in_client_thread

    def call() -> Check:
        threading.current_thread().name = f"the custom check {declared.name}"
        try:
            # An instance in `System.checks` belongs to the class, and so to every run in this process.
            check = declared() if isinstance(declared, type) else copy.copy(declared)
            object.__setattr__(check, "system", system)  # it may be a frozen dataclass
            result = check.check(History.of_events(events), logs, nodes)
            if inspect.iscoroutine(result):
                return _convert_result(declared, asyncio.run(result))
            return _convert_result(declared, result)
        except BaseException as error:  # noqa: BLE001 - whatever the user's code raises
            return _convert_exception(declared, error)

    try:
        return await in_client_thread(call, declared.timeout_s)
    except TimeoutError:
        problem = f"it did not return within {declared.timeout_s:g} s{_locate(declared)}; raise its `timeout_s`"
        return build_unknown_row(declared.name, problem)


def _convert_result(declared: Declared, result: object) -> Check:
    """Return the row of a check that returned `result`."""
    if isinstance(result, Failure):
        result = [result]
    if result is None or result is True or (isinstance(result, list | tuple) and not result):
        return Check(Verdict.VALID, "the check passed")
    if isinstance(result, list | tuple) and all(isinstance(item, Failure) for item in result):
        failures, is_complete = convert_failures(result, f"the check {declared.name} failed: ")
        return failed_check(failures, is_complete)
    if result is False:
        return _build_failed_row(declared.name, f"it returned False{_locate(declared)}")
    if isinstance(result, str) and result.strip():
        return _build_failed_row(declared.name, result)
    hint = "return None or True to pass, and False, a message or a list of splitbrain.Failure to fail"
    return build_unknown_row(declared.name, f"it returned {short(repr(result), 60)}{_locate(declared)}; {hint}")


def _convert_exception(declared: Declared, error: BaseException) -> Check:
    """Return the row of a check that raised `error`."""
    if isinstance(error, _MissingInput):
        return build_unknown_row(declared.name, str(error))
    frames = traceback.extract_tb(error.__traceback__)
    source_file, _ = _find_source(declared)
    own_frames = [frame for frame in frames if frame.filename == source_file]
    where = f" ({Path(source_file).name}:{own_frames[-1].lineno})" if own_frames else _locate(declared)
    if isinstance(error, AssertionError):
        # A bare `assert` has no message, so its source line stands in.
        message = str(error).strip() or frames[-1].line or "an assertion failed"
        first_line, newline, rest = message.partition("\n")
        return _build_failed_row(declared.name, f"{first_line}{where}{newline}{rest}")
    problem = f"it raised {type(error).__name__}: {short(str(error))}{where}"
    return build_unknown_row(declared.name, problem, bound_detail("".join(traceback.format_exception(error))))


def _build_failed_row(name: str, message: str) -> Check:
    """Return an invalid row, with the first line of the message as its reason and the others as its detail."""
    first_line, _, rest = message.strip().partition("\n")
    reason = f"the check {name} failed: {short(first_line, MAX_REASON_LENGTH)}"
    return failed_check([CheckFailure(reason, bound_detail(rest), DescribedViolation(_RULE))])


def build_unknown_row(name: str, problem: str, detail: str = "") -> Check:
    """Return the row of a check that reached no verdict."""
    return Check(Verdict.UNKNOWN, f"the check {name} has no verdict: {problem}", detail)


def _find_source(declared: Declared) -> tuple[str, int]:
    """Return the file and the first line of the method `check`; an empty name if it has no source."""
    code = getattr(inspect.unwrap(declared.check), "__code__", None)
    return ("", 0) if code is None else (code.co_filename, code.co_firstlineno)


def _locate(declared: Declared) -> str:
    """Return ` (file:line)` for the method `check`, or an empty string."""
    file, line = _find_source(declared)
    return f" ({Path(file).name}:{line})" if file else ""
