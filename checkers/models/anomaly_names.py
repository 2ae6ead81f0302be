"""The names of anomalies, and the labels that end an explanation, such as ": a stale read".

An engine sees too little of the history to tell a stale read from a lost write, so `anomalies.diagnosis` may replace
its label. For that purpose an explanation carries its label as data.
"""

from enum import StrEnum


class AnomalyName(StrEnum):
    """The kind of a violation of a built-in model. Signatures contain these strings, so they must not change."""

    STALE_READ = "stale read"
    LOST_WRITE = "lost write"
    LOST_ELEMENT = "lost element"
    DIRTY_READ = "dirty read"
    CONCURRENT_DIRTY_READ = "dirty read (concurrent writes)"
    RESURRECTED_VALUE = "resurrected value"
    RESURRECTED_ELEMENT = "resurrected element"
    DAMAGED_VALUE = "damaged value"
    DIVERGED_REPLICAS = "diverged replicas"
    DUPLICATE = "duplicated element"
    UNEXPECTED_VALUE = "unexpected value"
    OUT_OF_ORDER = "out of order"
    WRONG_TOTAL = "wrong total"
    CONFLICTING_OFFSETS = "conflicting offsets"
    SKIPPED_RECORD = "skipped record"
    G1C = "G1c"
    LOST_EVENT = "lost event"
    LOST_DELETE = "lost delete event"
    REPEATED_EVENT = "repeated event"
    REORDERED_EVENT = "reordered event"
    INVENTED_EVENT = "invented event"
    SPLIT_REVISION = "split revision"
    EARLY_PROGRESS = "early progress"
    PROGRESS_GOES_BACK = "progress goes back"
    NEEDLESS_EXPIRY = "needless expiry"
    STALLED_STREAM = "stalled stream"
    STALE_SCAN = "stale scan"
    TORN_SCAN = "torn scan"
    REVISION_GOES_BACK = "revision goes back"
    CONFLICTING_REVISIONS = "conflicting revisions"
    TWO_HOLDERS = "two holders within one lease"
    EARLY_EXPIRY = "early expiry"


LABELS = {
    AnomalyName.STALE_READ: ": a stale read",
    AnomalyName.LOST_WRITE: ": a lost write",
    AnomalyName.LOST_ELEMENT: ": a lost element",
    AnomalyName.DIRTY_READ: ": a dirty read, of a write that was never acknowledged and then undone",
    AnomalyName.CONCURRENT_DIRTY_READ: ": a dirty read, of a concurrent write that was never acknowledged",
    AnomalyName.OUT_OF_ORDER: ": out of order",
}


class _LabelledExplanation(str):
    """An explanation that ends with `LABELS[label]`."""

    label: AnomalyName


def add_label(explanation: str, name: AnomalyName) -> str:
    """Append the label of an anomaly. Call this last: a string that is built from the result has no label."""
    labelled = _LabelledExplanation(explanation + LABELS[name])
    labelled.label = name
    return labelled


def get_label(explanation: str) -> AnomalyName | None:
    """Return the name that was passed to `add_label`, or None for a plain string, such as that of a custom rule."""
    return explanation.label if isinstance(explanation, _LabelledExplanation) else None
