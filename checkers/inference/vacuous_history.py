"""Detect histories that hold too little to be invalid: they have no values, no usable times or no updates."""

from splitbrain.checkers.formats.fields_to_events import QUERIES
from splitbrain.checkers.formats.reader import LoadedHistory
from splitbrain.checkers.history import History, Operation
from splitbrain.checkers.result import Result, Verdict

MODELS_WITHOUT_VALUES = ("mutex", "lock", "reentrant-lock", "fenced-lock")
NOT_UPDATES = QUERIES | {"final-read", "poll", "assign", "subscribe", "crash"}
NO_VALUES = (
    "no operation has a value, so the file proves nothing; use --field value=NAME or --field result=NAME if they are "
    "in other fields"
)
COLLAPSED_TIMES = (
    "the times order nothing, since all operations overlap; export them with all their digits and in one unit, or use "
    "--field start=NAME --field end=NAME for other fields"
)
NO_UPDATE_WARNING = "no update succeeded, so this history says little about the system"


def warn_of_missing_updates(history: History, result: Result) -> str:
    """Return a warning if the result is valid although nothing was changed; otherwise ""."""
    if result.verdict is not Verdict.VALID:
        return ""
    names = {op.f for op in history.columns.examples if op.status == "ok"}
    has_update = not names <= NOT_UPDATES or "generate" in names
    return "" if has_update or ("txn" in names and any(map(_is_committed_write, history))) else NO_UPDATE_WARNING


def _is_committed_write(op: Operation) -> bool:
    """Return whether the operation is a successful transaction with a step that does not read."""
    steps = op.value or op.result if op.f == "txn" and op.status == "ok" else ()
    return any(str(step[0]).removeprefix(":") not in ("r", "read", "poll") for step in steps or ())


def explain_vacuous_history(loaded: LoadedHistory, model: str) -> str:
    """Return why the file could not have been invalid, or ""."""
    if loaded.has_collapsed_times:
        return COLLAPSED_TIMES
    values = (value for op in loaded.history for value in (op.value, op.result if op.f in QUERIES else None))
    return "" if model in MODELS_WITHOUT_VALUES or any(value not in (None, "") for value in values) else NO_VALUES
