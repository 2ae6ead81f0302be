"""Strategies for hypothesis: histories, and schedules of faults for the simulator.

    from hypothesis import given
    from splitbrain import simulate, strategies

    @given(strategies.schedules(["partition", "kill"], seconds=4))
    def test_no_answer_is_wrong(schedule):
        run = simulate(seed=1, nodes=3, time_limit=4, schedule=schedule)
        assert run.verdict != "invalid", run.reason

Removing one part of an example never changes the rest, not even the random choices within a fault. So hypothesis can
shrink a failing schedule to the fewest faults, and a failing history to the fewest operations. Needs hypothesis.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product

from hypothesis import strategies as st
from msgspec import UNSET

from splitbrain.checkers.history import Operation, Status
from splitbrain.harness.nemesis import FAULTS, fault_type
from splitbrain.harness.nemesis.explicit_schedule import FaultWindow
from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.option import list_adapter_faults
from splitbrain.harness.nemesis.targets import LEADER_OPTIONS, MINORITY_TARGETS
from splitbrain.harness.run.environment import list_simulated_kinds
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.testing.keywords import define_case

_NS_PER_MS = 1_000_000
_DRAWS = 8
_MIN_FAULT_MS = 1500
"""The minimum duration of a fault. It outlasts an election, or shrinking would stop at several short faults that act
like one.
"""


# -- schedules ---------------------------------------------------------------------------------------------------------


def schedules(
    faults: Collection[str] = ("partition", "kill", "pause"), *, seconds: float, most: int = 6, system: str = "raft"
) -> st.SearchStrategy[tuple[FaultWindow, ...]]:
    """Return schedules of up to `most` faults of these kinds, all beginning within the first `seconds` of a run.

    Hypothesis shrinks a schedule towards fewer, earlier and shorter faults. Faults of one kind never overlap.

    `system` takes the same values as `--system`. Raises ValueError if the simulator does not support one of the
    `faults` for that system.
    """
    adapter = SYSTEMS.find(system)
    custom = list_adapter_faults(adapter)
    names = list(dict.fromkeys([*FAULTS, *custom]))
    kinds = list_simulated_kinds(define_case(seed=0, system=system, nemesis="none"), names)
    supported = [name for name in names if any(fault == name for fault, _ in kinds)]
    if unknown := [name for name in faults if name not in supported]:
        raise ValueError(f"{', '.join(unknown)}: not in the simulator; choose from {', '.join(supported)}")
    limit_ms = int(seconds * 1000)
    types = [fault_type(name, custom) for name in faults]
    requests = [request for fault in types for request in _list_requests(fault, kinds, adapter.has_leader)]
    begins = st.integers(0, max(limit_ms - _MIN_FAULT_MS, 0))
    lengths = st.integers(_MIN_FAULT_MS, max(limit_ms, _MIN_FAULT_MS))
    # One choice for the whole request: hypothesis deletes at most five at once, and must be able to delete a fault.
    return _draw_schedule(st.lists(_draw_window(st.sampled_from(requests), begins, lengths), max_size=most))


# `map` and `builds` would do, but for those hypothesis prints the calls instead of the values.


@st.composite
def _draw_schedule(draw: st.DrawFn, windows: st.SearchStrategy[list[FaultWindow]]) -> tuple[FaultWindow, ...]:
    """Draw fault windows, and return them in time order without those that overlap an earlier one of their kind."""
    return one_at_a_time(draw(windows))


@st.composite
def _draw_window(
    draw: st.DrawFn,
    requests: st.SearchStrategy[tuple[str, Mapping[str, object]]],
    begins_ms: st.SearchStrategy[int],
    lengths_ms: st.SearchStrategy[int],
) -> FaultWindow:
    """Draw a fault: what it is, when it begins, and how long it lasts."""
    fault, asked = draw(requests)
    begin_ms = draw(begins_ms)
    length_ms = draw(lengths_ms)
    return FaultWindow(fault, begin_ms * _NS_PER_MS, (begin_ms + length_ms) * _NS_PER_MS, asked)


def _list_requests(
    fault: type[Fault], kinds: Collection[tuple[str, str]], has_leader: bool
) -> list[tuple[str, Mapping[str, object]]]:
    """Return every request for the fault that the simulator supports. Hypothesis shrinks towards the first."""

    def is_supported(choice: str, word: str) -> bool:
        if choice == "kind":
            return (fault.name, word) in kinds
        return (has_leader or word not in LEADER_OPTIONS) and (not fault.loses_data or word in MINORITY_TARGETS)

    choices = [[word for word in words if is_supported(choice, word)] for choice, words in fault.choices.items()]
    return [
        (fault.name, {**dict(zip(fault.choices, words, strict=True)), "draw": draw})
        for *words, draw in product(*choices, range(_DRAWS))
    ]


def one_at_a_time(windows: Sequence[FaultWindow]) -> tuple[FaultWindow, ...]:
    """Return the windows in order of time, without those that overlap an earlier one of their kind."""
    disjoint: list[FaultWindow] = []
    ended_ns: dict[str, int] = {}
    for window in sorted(windows, key=lambda window: window.begin_ns):
        if window.begin_ns > ended_ns.get(window.fault, -1):
            disjoint.append(window)
            ended_ns[window.fault] = window.end_ns or 0
    return tuple(disjoint)


# -- histories ---------------------------------------------------------------------------------------------------------


def linearizable_histories(
    *, processes: int = 3, most: int = 20, values: int = 4, cas: bool = True
) -> st.SearchStrategy[list[Operation]]:
    """Return histories of one register, initially None, that are linearizable by construction.

    - `processes` is the number of concurrent clients.
    - `most` limits the length: a history has at most that many completed operations.
    - `values` is the number of different values to write, starting at 1.
    - `cas` says whether to include compare-and-set operations.

    Some operations never return, and may or may not have taken effect. At least one operation returns. Check the
    histories with the model `cas-register`, or with `register` if `cas` is false.
    """
    return _draw_history(processes, _build_steps_strategy(processes, most, values, cas), arbitrary_results=False)


def histories(
    *, processes: int = 3, most: int = 20, values: int = 4, cas: bool = True
) -> st.SearchStrategy[list[Operation]]:
    """Return histories in which reads and cas return arbitrary results, so that they may be linearizable or not.

    The arguments are those of `linearizable_histories`.
    """
    return _draw_history(processes, _build_steps_strategy(processes, most, values, cas), arbitrary_results=True)


@st.composite
def _draw_history(
    draw: st.DrawFn, processes: int, steps: st.SearchStrategy[list[_Step]], arbitrary_results: bool
) -> list[Operation]:
    """Draw the steps, and return the operations that they make."""
    return _HistoryBuilder(processes, arbitrary_results).build(draw(steps))


@dataclass(frozen=True)
class _Step:
    """One step of a process: it calls, takes effect or returns. With `lost`, a pending call never returns."""

    process: int
    f: str
    value: int
    other: int
    lost: bool


def _build_steps_strategy(
    processes: int, max_operations: int, values: int, cas: bool
) -> st.SearchStrategy[list[_Step]]:
    """Return a strategy for lists of up to 3 * `max_operations` steps, from which `_HistoryBuilder` makes a history."""
    numbers = st.integers(1, values)
    names = st.sampled_from(["read", "write", "cas"] if cas else ["read", "write"])
    lost = st.integers(0, 9).map(lambda number: number == 9)
    step = st.builds(_Step, st.integers(0, processes - 1), names, numbers, numbers, lost)
    return st.lists(step, max_size=3 * max_operations)


@dataclass
class _Call:
    """A pending operation. `observed` is the value that it found when it took effect."""

    f: str
    value: object
    process: int
    call_time: int
    done: bool = False
    status: Status = "ok"
    observed: object = None


@dataclass
class _HistoryBuilder:
    """A history under construction. Each step advances one process, and operations act on an actual register."""

    processes: int
    arbitrary_results: bool
    register: object = None
    pending: dict[int, _Call] = field(default_factory=dict)
    retired: Counter[int] = field(default_factory=Counter)
    operations: list[Operation] = field(default_factory=list)

    def build(self, steps: Sequence[_Step]) -> list[Operation]:
        """Return all operations, by call time. Times are the numbers of the steps.

        Calls that are still pending never return. If no operation returned, a final read is added.
        """
        for time, step in enumerate(steps):
            call = self.pending.get(step.process)
            if call is None:
                self._invoke(step, time)
            elif step.lost:
                self._complete(step.process, None)
            elif call.done:
                self._complete(step.process, time)
            else:
                self._take_effect(call, step)
        for process in list(self.pending):
            self._complete(process, None)
        if not any(operation.returned for operation in self.operations):  # otherwise the verdict would be unknown
            self.operations.append(self._build_final_read(len(steps)))
        return sorted(self.operations, key=lambda operation: operation.call_time or 0)

    def _build_final_read(self, time: int) -> Operation:
        """Return a final read by a new process."""
        number = self.processes * (1 + max(self.retired.values(), default=0))
        return Operation(f="read", process=number, result=self.register, call_time=time, return_time=time + 1)

    def _invoke(self, step: _Step, time: int) -> None:
        """Start the step's operation as the pending call of its process."""
        value = {"read": None, "write": step.value, "cas": (step.value, step.other)}[step.f]
        number = step.process + self.processes * self.retired[step.process]
        self.pending[step.process] = _Call(step.f, value, number, time)

    def _take_effect(self, call: _Call, step: _Step) -> None:
        """Apply a pending call to the register and store its outcome, which is drawn if `arbitrary_results` is set."""
        call.done = True
        call.observed = step.other if self.arbitrary_results else self.register
        if call.f == "write":
            self.register = call.value
        elif isinstance(call.value, tuple):
            old, new = call.value
            matches = step.value == step.other if self.arbitrary_results else old == self.register
            call.status = "ok" if matches else "fail"
            self.register = new if matches else self.register

    def _complete(self, process: int, time: int | None) -> None:
        """Record the operation. A process that got no reply is retired, and a new one replaces it."""
        call = self.pending.pop(process)
        status: Status = "info" if time is None else call.status
        self.operations.append(
            Operation(
                f=call.f,
                value=call.value,
                process=call.process,
                status=status,
                result=call.observed if call.f == "read" and status == "ok" else None,
                actual=call.observed if status == "fail" else UNSET,
                error="mismatch" if status == "fail" else None,
                call_time=call.call_time,
                return_time=time,
            )
        )
        self.retired[process] += time is None
