"""Select the operations that matter for linearizability."""

from array import array
from collections.abc import Sequence

from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.arrays import select_indexes
from splitbrain.checkers.history.columnar.operations import RecordedOperations
from splitbrain.checkers.linearizability import completion_order as completion_order
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.validation import is_built_in


def find_relevant_indexes(history: History, model: Model) -> Sequence[int]:
    """Return the indexes of the operations that can affect the verdict.

    A custom model, which may be slow, is called once for each kind of operation, unless there are too many operations
    to count the kinds. A built-in model is called once for each shape, which is all that it examines, or for each
    operation.
    """
    columns = history.columns
    operations = history.operations
    all_indexes = range(len(history))
    recorded = operations if isinstance(operations, RecordedOperations) else None
    is_built_in_model = is_built_in(model.observes)
    if recorded is not None and is_built_in_model:
        examples, example_of = recorded.shapes
    elif columns.has_kinds or (recorded is None and not is_built_in_model):
        examples = columns.kinds
        example_of = columns.kind
    else:
        relevant_statuses: tuple[str, ...] = ()
        if model.datatype:
            # These outcomes always matter to a built-in data type, which saves most calls.
            relevant_statuses = ("ok",) if model.reads else ("ok", "info")
        indexes = array(
            "q", [n for n, op in enumerate(operations) if op.status in relevant_statuses or model.is_relevant(op)]
        )
        return indexes if len(indexes) < len(all_indexes) else all_indexes
    indexes_kept = select_indexes([*map(model.is_relevant, examples)], example_of)
    return indexes_kept if len(indexes_kept) < len(all_indexes) else all_indexes
