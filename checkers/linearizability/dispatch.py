"""The engines, and the order in which they are asked.

Each engine has one entry point, which returns a decision or None if it cannot decide. None of them is taken at its
word: see `checkers.linearizability.check`. The larger ones are imported when they are asked, so that a small check
starts fast.
"""

from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import Meter, SpentError, paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import chosen
from splitbrain.checkers.history.columnar.columns import cached
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.history.history import KeySplit
from splitbrain.checkers.history.operation import Operation
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.jit.loader import LONG, loops_for
from splitbrain.checkers.linearizability import sequential as completion_order
from splitbrain.checkers.linearizability import witness
from splitbrain.checkers.linearizability.decision import PUT_AND_TAKE, Answer, Decision
from splitbrain.checkers.linearizability.greedy import Crowd, is_crowded
from splitbrain.checkers.linearizability.prechecks import by_parts, by_rules
from splitbrain.checkers.linearizability.register import zones as unique_register
from splitbrain.checkers.models import Model, NotApplicableError
from splitbrain.checkers.models.queues import QUEUES
from splitbrain.checkers.models.validation import is_ours

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.scheduler import Frontier

STEPS_PER_PART = 5_000
GREEDY_STEPS = 200  # per operation
SEARCHED_BEFORE_RULES = 2_000  # operations; the search tries the rules itself if it takes long
SEARCHED_INTERPRETED = 5_000  # operations, about half a second, after which loading the compiled loops pays off


class Question(NamedTuple):
    """A history to decide, and what to decide it with. A part of a history is not divided into parts again."""

    history: History
    model: Model
    meter: Meter
    loops: Loops
    is_part: bool = False


class Engine(NamedTuple):
    """An engine. `applies` says cheaply whether it is worth asking, `why` what it means to users if it decides."""

    name: str
    applies: Callable[[Question], bool]
    decide: Callable[[Question], Decision | None]
    why: str


def _walk(question: Question) -> Decision | None:
    return completion_order.decide(question.history, question.model, question.meter)


def _versions(question: Question) -> Decision | None:
    from splitbrain.checkers.linearizability.register import versions

    return _on_relevant(question, lambda operations: versions.decide(operations, question.model, question.loops))


def _register(question: Question) -> Decision | None:
    return _on_relevant(question, lambda operations: unique_register.decide(operations, question.model, question.loops))


def _put_and_take(question: Question) -> Decision | None:
    from splitbrain.checkers.linearizability.queue import engine

    return engine.decide(question.history, question.model, question.meter, question.loops)


def _results(question: Question) -> Decision | None:
    """Return the order that the model derives from the results if it replays, or what the rules have against them."""
    history, model, meter, *_ = question

    def replayed(relevant: Sequence[Operation]) -> Decision | None:
        assert model.likely_order is not None, "the engine applies"
        operations = list(relevant)
        order = model.likely_order(operations) if meter.read_clock() else None
        if order is None or witness.replay(order, operations, model, meter.part()) is not None:
            return None
        place_of = {one.call_rank: place for place, one in enumerate(paced(operations))}
        places = [place_of[one.call_rank] for one in paced(order)]
        return Decision(Answer.LINEARIZED, "results", order=places, replayed=True)

    found = _on_relevant(question, replayed)
    is_search_sooner = model.datatype and question.loops.compiled and len(history) <= SEARCHED_BEFORE_RULES
    return found if found or is_search_sooner else by_rules(history, model)


def _greedy(question: Question) -> Decision | None:
    history, model, meter, *_ = question
    with suppress(SpentError):
        if order := Crowd(model, meter.part(steps=meter.at_most(GREEDY_STEPS * len(history)))).order(history):
            return Decision(Answer.LINEARIZED, "greedy", order=[*map(history.place_of, order)])
    return None


def _search(question: Question) -> Decision:
    from splitbrain.checkers.linearizability.search import engine

    history, model, meter, loops, is_part = question
    refute = None if is_part else lambda _, closely: refuted(history, model, meter, closely)
    return engine.decide(history, model, meter, loops, refute)


def _reference(question: Question) -> Decision | None:
    from splitbrain.checkers.linearizability import wing_gong

    return _on_relevant(question, lambda operations: wing_gong.search(operations, question.model, question.meter))


def _search_is_slower(question: Question) -> bool:
    """Return whether the search would have to load its loops, or to ask the model about states anew."""
    return not (question.loops.compiled and question.model.normalizer is None)


def _is_crowded_register(question: Question) -> bool:
    """Return false also if the search is compiled, which is as fast and never gives up."""
    history, model, _, loops, _ = question
    return model.datatype == "register" and not loops.compiled and len(history) < LONG and is_crowded(history)


def _is_queue(question: Question) -> bool:
    return question.model.datatype in QUEUES


def _has_unique_values(question: Question) -> bool:
    return question.model.single_value and unique_register.is_likely(question.history)


SEARCH = Engine("search", lambda _: True, _search, "no faster engine applies")
IN_ORDER = (
    Engine("walk", _search_is_slower, _walk, "the order of completions decides it"),
    Engine("versions", lambda question: question.model.versioned, _versions, "replies carry version numbers"),
    Engine("register", _has_unique_values, _register, "every value read was written once"),
    Engine("greedy", _is_crowded_register, _greedy, "so many operations overlap that the first try fits"),
    Engine(PUT_AND_TAKE, _is_queue, _put_and_take, "each value is put once and taken once"),
    Engine("results", lambda question: question.model.likely_order is not None, _results, "the results show the order"),
    SEARCH,
)
REFERENCE = Engine("reference", lambda _: True, _reference, "it was requested")
ENGINES = ("auto", "reference", "search", "register")  # that users can request
NOT_APPLICABLE = (
    "the register engine does not apply: it needs a register in which every value read was written once "
    "and every failed cas reports the value it found; use --engine auto"
)


def _first_to_ask(question: Question) -> Engine:
    for engine in IN_ORDER:
        if engine.applies(question):
            return engine
    raise AssertionError("the search always applies")


def decide(history: History, model: Model, engine: str, meter: Meter, load: bool = False) -> Decision:
    """Return what an engine says of the whole history. With "auto", the first that can decide it is used.

    `load` allows loading the compiled loops, which takes about half a second. Raises NotApplicableError.
    """
    return _decide(Question(history, model, meter, loops_for(len(history), load)), engine)


def _decide(question: Question, name: str) -> Decision:
    if not question.history.columns.events:
        return Decision(Answer.LINEARIZED, "walk", "there is nothing to order")
    for engine in IN_ORDER if name == "auto" else (REFERENCE, *IN_ORDER):
        if engine.applies(question) if name == "auto" else engine.name == name:
            decision = engine.decide(question)
            if decision is not None:
                return replace(decision, why=decision.why or (engine.why if name == "auto" else REFERENCE.why))
    raise NotApplicableError(NOT_APPLICABLE)


def refuted(history: History, model: Model, meter: Meter, closely: bool) -> Decision | None:
    """Return a refutation by the rules of the model or, if `closely`, by a part of the history; else None."""
    question = Question(history, model, meter, loops_for(len(history)))
    if not closely and _is_queue(question):
        found = _put_and_take(question)
        return found if found and found.answer is Answer.REFUTED else None
    if not closely:
        return by_rules(history, model)

    def decide_part(part: History, judge: Model) -> Decision:
        allowance = meter.part(steps=meter.at_most(STEPS_PER_PART))
        question = Question(part, judge, allowance, loops_for(len(part)), is_part=True)
        found = _decide(question, "auto" if judge is not model else "search")
        meter.spend(allowance.steps)
        return found if meter.read_clock() else replace(found, answer=Answer.EXHAUSTED)

    return by_parts(history, model, decide_part, meter)


class KeyDecisions:
    """The decisions for all keys that are checked separately, the smallest first. Each is made when it is asked for."""

    def __init__(self, history: History, model: Model, engine: str, meter: Meter, load: bool = False) -> None:
        """Prepare the decisions. `load` allows loading the compiled loops."""
        self._history, self._model, self._engine, self._meter, self._load = history, model, engine, meter, load
        self._frontier = self._common_search()

    def _common_search(self) -> "Frontier | None":
        """Return one compiled search for all keys, if that is the first engine to ask."""
        history, model, meter = self._history, self._model, self._meter
        if not history.columns.events or self._engine not in ("auto", "search"):
            return None
        # Keys are decided one by one, and mostly so short that loading compiled loops would take longer than it saves.
        if model.splits_keys and len(history.columns.keys) > 1 and not model.appends:
            return None
        loops = loops_for(len(history), self._load)
        if not loops.compiled:
            return None
        from splitbrain.checkers.linearizability.search import engine

        def refute(key: int, closely: bool) -> Decision | None:
            return refuted(self._lazy_part(key), model, meter, closely)

        if model.splits_keys and model.appends:
            found = engine.of_texts_by_key(history, model, meter, loops, refute)
            if found is not None:
                return found
            if len(history.columns.keys) > 1:
                return None
        if self._engine == "auto" and _first_to_ask(Question(history, model, meter, loops)) is not SEARCH:
            return None
        return engine.of_whole(history, model, meter, loops, refute)

    @cached_property
    def split(self) -> KeySplit:
        return KeySplit(self._history)

    def _lazy_part(self, key: int) -> History:
        is_split = self._model.splits_keys and len(self._history.columns.keys) > 1
        return self.split.part(key, lazily=True) if is_split else self._history

    def of_first_keys(self, fewest: int) -> tuple[int, Decision] | None:
        """Return how many keys one search has linearized, if it is that many, and their orders one after the other.

        The last key is never among them, so that something is left for `after`.
        """
        frontier = self._frontier
        if frontier is None or frontier.keys <= fewest:
            return None
        frontier.answer(self._meter)
        keys, loops = min(frontier.layout.now.key, frontier.keys - 1), frontier.loops
        if keys < fewest or self._is_urgent(frontier):
            return None
        order = loops.words(loops.gather(self.split.places(0, keys), frontier.layout.orders(keys)))
        return keys, Decision(Answer.LINEARIZED, frontier.name, SEARCH.why, order=order)

    @property
    def answer(self) -> Answer:
        """The answer for the first key without a linearization, or LINEARIZED."""
        found = self._frontier and self._frontier.answer(self._meter)
        if found:
            return found
        answers = (decision.answer for _, decision in self)
        return next((answer for answer in answers if answer is not Answer.LINEARIZED), Answer.LINEARIZED)

    def __iter__(self) -> Iterator[tuple[History, Decision]]:
        """Yield the history of each key and the decision about it."""
        return self.after(0)

    def after(self, keys: int) -> Iterator[tuple[History, Decision]]:
        """Yield the same without the keys that `of_first_keys` has returned."""
        if self._frontier:
            yield from self._of_common_search(self._frontier, keys)
            return
        searched = 0
        for part in self._history.by_key() if self._model.splits_keys else [self._history]:
            load = self._load or searched >= SEARCHED_INTERPRETED
            decision = decide(part, self._model, self._engine, self._meter, load)
            searched += len(part) if decision.engine == SEARCH.name else 0
            yield part, decision

    def _of_common_search(self, frontier: "Frontier", first: int) -> Iterator[tuple[History, Decision]]:
        urgent = [frontier.layout.now.key] if self._is_urgent(frontier) else []
        for key in dict.fromkeys([*urgent, *range(first, frontier.keys)]):
            found = frontier.of_key(key, self._meter)
            yield self._lazy_part(key), replace(found, why=found.why or SEARCH.why)

    def _is_urgent(self, frontier: "Frontier") -> bool:
        """Return whether a key is refuted, and replaying those before it might leave no time to confirm that."""
        return frontier.answer(self._meter) is Answer.REFUTED and self._meter.is_late


def _on_relevant(question: Question, decide: Callable[[Sequence[Operation]], Decision | None]) -> Decision | None:
    """Return the decision of an engine that gets only the operations that matter, in terms of the whole history."""
    history, loops = question.history, question.loops
    places = relevant(history, question.model)
    found = decide(cached(history.at(places)))
    if found is None or len(places) == len(history):
        return found
    return replace(
        found,
        order=loops.words(loops.gather(places, found.order)) if found.order else (),
        core=[places[place] for place in found.core],
        blocked=places[found.blocked] if found.blocked >= 0 else -1,
    )


def relevant(history: History, model: Model) -> Sequence[int]:
    """Return the places of the operations that can affect the verdict.

    A user's model, which may be slow, is asked once for each kind, unless there are too many operations to count the
    kinds. A built-in model is asked once for each shape, which is all that it looks at, or for each operation.
    """
    columns, operations, places = history.columns, history.operations, range(len(history))
    recorded, ours = operations if isinstance(operations, RecordedOperations) else None, is_ours(model.observes)
    if recorded is not None and ours:
        examples, alike = recorded.shapes
    elif columns.counted or (recorded is None and not ours):
        examples, alike = columns.kinds, columns.kind
    else:
        # These outcomes always matter to a built-in data type, which saves most calls.
        sure = ("ok", "info") if model.datatype in QUEUES else ("ok",) if model.datatype else ()
        found = array("q", [n for n, one in enumerate(operations) if one.status in sure or model.is_relevant(one)])
        return found if len(found) < len(places) else places
    kept = chosen([*map(model.is_relevant, examples)], alike)
    return kept if len(kept) < len(places) else places
