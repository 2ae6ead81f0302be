"""The engines, and the order in which they are tried. Only this module chooses an engine by name.

Each engine has one entry point, which returns a decision, or None if it cannot decide. `confirmation` verifies all of
them. The larger engines are imported on first use, so that a small check starts fast.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import BudgetExceededError, Meter, interruptible
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import gather
from splitbrain.checkers.history.columnar.columns import materialize_if_short
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.kernels.loader import is_compiled
from splitbrain.checkers.linearizability import completion_order as completion_order
from splitbrain.checkers.linearizability import witness
from splitbrain.checkers.linearizability.decision import QUEUE_ENGINE, Answer, Decision
from splitbrain.checkers.linearizability.prechecks import reject_by_parts, reject_by_rules
from splitbrain.checkers.linearizability.register import zones
from splitbrain.checkers.linearizability.register.greedy import GreedyLinearizer, is_highly_concurrent
from splitbrain.checkers.linearizability.relevance import find_relevant_indexes
from splitbrain.checkers.models import Model, ModelError, NotApplicableError
from splitbrain.checkers.models.queue import QUEUES

MAX_STEPS_PER_PART = 5_000
GREEDY_STEPS_PER_OPERATION = 200
MAX_SEARCHED_BEFORE_RULES = 2_000  # operations; the search tries the rules itself if it takes long
MAX_WALKED_BEFORE_SEARCH = 1_000  # operations
MAX_GREEDY_OPERATIONS = 20_000


class Problem(NamedTuple):
    """A history to decide, and the means to decide it. A part of a history is not split into parts again."""

    history: History
    model: Model
    meter: Meter
    is_part: bool = False


class Engine(NamedTuple):
    """An engine. `applies` is a cheap test of whether to try it, and `why` tells users why it was chosen."""

    name: str
    applies: Callable[[Problem], bool]
    decide: Callable[[Problem], Decision | None]
    why: str


def _run_sequential(problem: Problem) -> Decision | None:
    """Try the operations in completion order. Return None if that does not decide the history."""
    return completion_order.decide(problem.history, problem.model, problem.meter)


def _run_versions(problem: Problem) -> Decision | None:
    """Decide a register history from the versions in its replies, or return None if they do not suffice."""
    from splitbrain.checkers.linearizability.register import versions

    return _decide_on_relevant(problem, lambda operations: versions.decide(operations, problem.model))


def _run_register(problem: Problem) -> Decision | None:
    """Decide a register history with unique written values by its zones, or return None if that does not apply."""
    return _decide_on_relevant(problem, lambda operations: zones.decide(operations, problem.model))


def _run_queue(problem: Problem) -> Decision | None:
    """Decide a queue or stack history with the sweep engine, or return None if it is inconclusive."""
    from splitbrain.checkers.linearizability.queue import engine

    return engine.decide(problem.history, problem.model, problem.meter)


def _run_likely_order(problem: Problem) -> Decision | None:
    """Accept the order that the model derives from the results if it replays. Otherwise try the model's rules.

    Returns None if neither decides. The rules are skipped for a short history that a compiled search can take.
    """
    history, model, meter, *_ = problem

    def replay_likely_order(relevant: Sequence[Operation]) -> Decision | None:
        assert model.likely_order is not None, "the engine applies"
        operations = list(relevant)
        order = model.likely_order(operations) if meter.read_clock() else None
        if order is None or witness.replay(order, operations, model, meter.part()) is not None:
            return None
        index_of = {op.call_rank: index for index, op in enumerate(interruptible(operations))}
        indexes = [index_of[op.call_rank] for op in interruptible(order)]
        return Decision(Answer.LINEARIZABLE, "results", order=indexes, replayed=True)

    decision = _decide_on_relevant(problem, replay_likely_order)
    is_search_faster = model.datatype and is_compiled("search") and len(history) <= MAX_SEARCHED_BEFORE_RULES
    return decision if decision or is_search_faster else reject_by_rules(history, model)


def _run_greedy(problem: Problem) -> Decision | None:
    """Return a positive decision if the greedy engine finds a linearization within its steps; otherwise None."""
    history, model, meter, *_ = problem
    with suppress(BudgetExceededError):
        if order := GreedyLinearizer(
            model, meter.part(steps=meter.at_most(GREEDY_STEPS_PER_OPERATION * len(history)))
        ).linearize(history):
            return Decision(Answer.LINEARIZABLE, "greedy", order=[*map(history.place_of, order)])
    return None


def _run_search(problem: Problem) -> Decision:
    """Decide the history with the general search. Prechecks run too, unless the history is itself only a part."""
    from splitbrain.checkers.linearizability.search import engine

    history, model, meter, is_part = problem
    precheck = None if is_part else lambda _, check_parts: run_precheck(history, model, meter, check_parts)
    return engine.decide(history, model, meter, precheck)


def _run_wing_gong(problem: Problem) -> Decision | None:
    """Decide the history with the Wing-Gong search over its relevant operations."""
    from splitbrain.checkers.linearizability import wing_gong

    return _decide_on_relevant(problem, lambda operations: wing_gong.search(operations, problem.model, problem.meter))


def _is_walk_worthwhile(problem: Problem) -> bool:
    """Return whether trying the order of completions is quicker than setting up a search or than running it."""
    is_short = len(problem.history) <= MAX_WALKED_BEFORE_SEARCH
    return is_short or problem.model.normalizer is not None or not is_compiled("search")


def _is_concurrent_register(problem: Problem) -> bool:
    """Return whether the greedy engine is worth trying. The search would keep thousands of configurations."""
    history, model, *_ = problem
    return model.datatype == "register" and len(history) < MAX_GREEDY_OPERATIONS and is_highly_concurrent(history)


def _is_queue(problem: Problem) -> bool:
    """Return whether the model's data type is one of `QUEUES`."""
    return problem.model.datatype in QUEUES


def _has_unique_values(problem: Problem) -> bool:
    """Return whether the model holds a single value, and a sample suggests that no value is written twice."""
    return problem.model.single_value and zones.seems_to_have_unique_values(problem.history)


SEARCH = Engine("search", lambda _: True, _run_search, "no faster engine applies")
ENGINES_IN_ORDER = (
    Engine("walk", _is_walk_worthwhile, _run_sequential, "the order of completions decides it"),
    Engine("versions", lambda problem: problem.model.versioned, _run_versions, "replies carry version numbers"),
    Engine("register", _has_unique_values, _run_register, "every value read was written once"),
    Engine("greedy", _is_concurrent_register, _run_greedy, "so many operations overlap that a greedy order is legal"),
    Engine(QUEUE_ENGINE, _is_queue, _run_queue, "each value is added and removed at most once"),
    Engine(
        "results",
        lambda problem: problem.model.likely_order is not None,
        _run_likely_order,
        "the results show the order",
    ),
    SEARCH,
)
WING_GONG = Engine("reference", lambda _: True, _run_wing_gong, "it was requested")
ENGINES = ("auto", "reference", "search", "register")  # that users can request
NOT_APPLICABLE = (
    "the register engine does not apply: it needs a register in which every value read was written once "
    "and every failed cas reports the value it found; use --engine auto"
)


def require_engine(name: str) -> None:
    """Raise ModelError unless users can request an engine of that name."""
    if name not in ENGINES:
        raise ModelError(f"no engine named {name!r}; expected one of {', '.join(ENGINES)}")


def is_automatic(name: str) -> bool:
    """Return whether the user has left the choice of the engine to the dispatcher."""
    return name == "auto"


def is_reference(name: str) -> bool:
    """Return whether the user has asked for the Wing-Gong search."""
    return name == WING_GONG.name


def choose_first_engine(problem: Problem) -> Engine:
    """Return the first engine of `ENGINES_IN_ORDER` that applies to the problem."""
    for engine in ENGINES_IN_ORDER:
        if engine.applies(problem):
            return engine
    raise AssertionError("the search always applies")


def decide(history: History, model: Model, engine: str, meter: Meter) -> Decision:
    """Return an engine's decision on the whole history. With "auto", the first engine that can decide is used.

    Raises NotApplicableError.
    """
    return _run_engines(Problem(history, model, meter), engine)


def _run_engines(problem: Problem, name: str) -> Decision:
    """Return the decision of the named engine or, with "auto", of the first that applies and decides.

    An empty history is linearizable without an engine. Raises NotApplicableError if the named engine does not decide.
    """
    if not problem.history.columns.events:
        return Decision(Answer.LINEARIZABLE, "walk", "there is nothing to order")
    is_automatic = name == "auto"
    if is_automatic:
        engines = (engine for engine in ENGINES_IN_ORDER if engine.applies(problem))
    else:
        engines = (engine for engine in (WING_GONG, *ENGINES_IN_ORDER) if engine.name == name)
    for engine in engines:
        decision = engine.decide(problem)
        if decision is not None:
            default_why = engine.why if is_automatic else WING_GONG.why
            return replace(decision, why=decision.why or default_why)
    raise NotApplicableError(NOT_APPLICABLE)


def run_precheck(history: History, model: Model, meter: Meter, check_parts: bool) -> Decision | None:
    """Try to reject the history by the model's rules or, if `check_parts`, by a part of it. None if that fails.

    For a queue or stack, the queue engine takes the place of the rules.
    """
    problem = Problem(history, model, meter)
    if not check_parts and _is_queue(problem):
        decision = _run_queue(problem)
        return decision if decision and decision.answer is Answer.NOT_LINEARIZABLE else None
    if not check_parts:
        return reject_by_rules(history, model)

    def decide_part(part: History, part_model: Model) -> Decision:
        limited_meter = meter.part(steps=meter.at_most(MAX_STEPS_PER_PART))
        problem = Problem(part, part_model, limited_meter, is_part=True)
        decision = _run_engines(problem, "auto" if part_model is not model else "search")
        meter.spend(limited_meter.steps)
        return decision if meter.read_clock() else replace(decision, answer=Answer.OUT_OF_BUDGET)

    return reject_by_parts(history, model, decide_part, meter)


def _decide_on_relevant(problem: Problem, decide: Callable[[Sequence[Operation]], Decision | None]) -> Decision | None:
    """Call `decide` on the operations that can affect the verdict, and map its indexes back to the whole history."""
    history = problem.history
    indexes = find_relevant_indexes(history, problem.model)
    decision = decide(materialize_if_short(history.at(indexes)))
    if decision is None or len(indexes) == len(history):
        return decision
    return replace(
        decision,
        order=gather(indexes, decision.order) if decision.order else (),
        core=[indexes[index] for index in decision.core],
        blocked=indexes[decision.blocked] if decision.blocked >= 0 else -1,
    )
