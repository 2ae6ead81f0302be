"""The search engine: the frontier search of `checkers.linearizability.search.scheduler`, set up for a history and its
budget.
"""

from typing import TYPE_CHECKING

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.jit.backend import Loops
from splitbrain.checkers.jit.loader import interpreted, loops_for
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.search.layout import BYTES_OF_A_KIND, NoRoomError, require_room
from splitbrain.checkers.linearizability.search.scheduler import Frontier, Refute
from splitbrain.checkers.linearizability.search.state_strings import TextStates
from splitbrain.checkers.linearizability.search.state_table_cache import graph_for
from splitbrain.checkers.linearizability.search.state_vectors import VectorStates
from splitbrain.checkers.models import Model

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.dfs import DepthFirst

STEPS_INTERPRETED = 100_000  # about a second, after which loading the compiled loops pays off


def decide(history: History, model: Model, meter: Meter, loops: Loops, refute: Refute | None) -> Decision:
    """Return the decision of a search that is interpreted for a short while, then compiled if numba is installed.

    `refute` looks for a quick refutation without a search of the whole.
    """
    if not loops.compiled:
        allowance = meter.part(steps=meter.at_most(STEPS_INTERPRETED))
        found = _searched(history, model, allowance, loops, refute)
        within = meter.spend(allowance.steps) and meter.read_clock()
        if found.answer is not Answer.EXHAUSTED or not within:
            return found
        loops = loops_for(len(history), load=meter.may_compile or not meter.is_late)
    return _searched(history, model, meter, loops if meter.may_compile or loops.has_search else interpreted(), refute)


def _searched(history: History, model: Model, meter: Meter, loops: Loops, refute: Refute | None) -> Decision:
    try:
        frontier = _frontier(history, model, meter, loops, refute)
    except NoRoomError as error:
        meter.spend(0, error.size)
        progress = f"0 of {len(history.columns.events)} events, whose layout alone needs {error.size} bytes"
        return Decision(Answer.EXHAUSTED, "search", progress=progress)
    return frontier.decide(meter)


def of_texts_by_key(history: History, model: Model, meter: Meter, loops: Loops, refute: Refute) -> Frontier | None:
    """Return one search for all keys of a history if its states are texts and there is room, or None."""
    try:
        require_room(BYTES_OF_A_KIND * len(history), meter.bytes_left)
        texts = TextStates.of(history, model, loops)
        if texts is None:
            return None
        return Frontier(history.columns, texts, loops, by_key=True, refute=refute, most_bytes=meter.bytes_left)
    except NoRoomError:  # other engines may need less
        return None


def of_whole(history: History, model: Model, meter: Meter, loops: Loops, refute: Refute) -> Frontier | None:
    """Return the search of a whole history, or None without room."""
    try:
        return _frontier(history, model, meter, loops, refute)
    except NoRoomError:
        return None


def _frontier(history: History, model: Model, meter: Meter, loops: Loops, refute: Refute | None) -> Frontier:
    """Return the search of a whole history. Raises NoRoomError."""
    columns, most_bytes = history.columns, meter.bytes_left
    require_room(BYTES_OF_A_KIND * len(columns.kinds), most_bytes)
    vectors = VectorStates.of(columns, model, loops) if loops.compiled else None  # interpreted, a table is faster
    graph = vectors or TextStates.of(history, model, loops) or graph_for(history, model, loops)

    def deep() -> "DepthFirst":
        from splitbrain.checkers.linearizability.search.dfs import DepthFirst

        return DepthFirst(history, model, vectors)

    return Frontier(columns, graph, loops, deep=deep, refute=refute, most_bytes=most_bytes)
