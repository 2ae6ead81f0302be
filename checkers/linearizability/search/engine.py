"""The search engine, which decides histories of any model: set up a frontier search for a history and its budget."""

from typing import TYPE_CHECKING

from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history import History
from splitbrain.checkers.kernels.loader import is_compiled
from splitbrain.checkers.linearizability.decision import Answer, Decision
from splitbrain.checkers.linearizability.search.cache import get_state_table
from splitbrain.checkers.linearizability.search.driver import FrontierSearch, Precheck
from splitbrain.checkers.linearizability.search.frontier import BYTES_PER_KIND, MemoryBudgetError, require_memory
from splitbrain.checkers.linearizability.search.strings import StringStates
from splitbrain.checkers.linearizability.search.vectors import VectorStates
from splitbrain.checkers.models import Model

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.dfs import DepthFirstSearch


def decide(history: History, model: Model, meter: Meter, precheck: Precheck | None) -> Decision:
    """Search the whole history and return the decision.

    `precheck` tries to reject the history quickly, without searching all of it. The answer is OUT_OF_BUDGET if the
    layout alone exceeds the memory budget.
    """
    try:
        search = _create_search(history, model, meter, precheck)
    except MemoryBudgetError as error:
        meter.spend(0, error.size)
        progress = f"0 of {len(history.columns.events)} events, whose layout alone needs {error.size} bytes"
        return Decision(Answer.OUT_OF_BUDGET, "search", progress=progress)
    return search.decide(meter)


def create_string_search(history: History, model: Model, meter: Meter, precheck: Precheck) -> FrontierSearch | None:
    """Return one search for all keys, or None if the states are not strings or the memory budget is too small."""
    try:
        require_memory(BYTES_PER_KIND * len(history), meter.bytes_left)
        strings = StringStates.for_history(history, model)
        if strings is None:
            return None
        return FrontierSearch(history.columns, strings, by_key=True, precheck=precheck, max_bytes=meter.bytes_left)
    except MemoryBudgetError:  # other engines may need less
        return None


def try_create_search(history: History, model: Model, meter: Meter, precheck: Precheck) -> FrontierSearch | None:
    """Return a search of the whole history, or None if the memory budget is too small."""
    try:
        return _create_search(history, model, meter, precheck)
    except MemoryBudgetError:
        return None


def _create_search(history: History, model: Model, meter: Meter, precheck: Precheck | None) -> FrontierSearch:
    """Return a search of the whole history, with the fastest representation of states. Raises MemoryBudgetError."""
    columns = history.columns
    max_bytes = meter.bytes_left
    require_memory(BYTES_PER_KIND * len(columns.kinds), max_bytes)
    # In plain Python, looking a transition up in a table is faster than executing its bytecode.
    vectors = VectorStates.for_history(columns, model) if is_compiled("search") else None
    source = vectors or StringStates.for_history(history, model) or get_state_table(history, model)

    def create_dfs() -> "DepthFirstSearch":
        from splitbrain.checkers.linearizability.search.dfs import DepthFirstSearch

        return DepthFirstSearch(history, model, vectors)

    return FrontierSearch(columns, source, create_dfs=create_dfs, precheck=precheck, max_bytes=max_bytes)
