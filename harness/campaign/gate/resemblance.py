"""Tell the user which accepted failure a new failure resembles. That is only a hint, and never accepts a failure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher

from splitbrain.harness.campaign.gate.baseline import AcceptedFailure, Baseline
from splitbrain.harness.campaign.gate.failures import FailureGroup
from splitbrain.harness.failures.preceding import describe_kinds, find_kinds
from splitbrain.harness.failures.signature import Signature

_MIN_SIMILARITY = 0.6


def describe_resemblances(failures: Sequence[FailureGroup], baseline: Baseline) -> Iterator[str]:
    """Yield a sentence for each new failure that resembles an entry of the baseline."""
    signatures = [failure.signature for failure in failures if failure.signature]
    scoped = [entry for entry in baseline.failures if entry.scope]  # no other entry accepts anything
    # The run knew these secrets, but this process may not, and so could not hide them.
    entries = [entry for entry in scoped if not any(map(entry.reveals_secret_of, signatures))]
    for failure in failures:
        if failure.known or failure.signature is None:
            continue
        row = failure.example
        signature = failure.signature
        similarities = {entry: _measure_similarity(signature, entry) for entry in entries}
        closest = max(similarities, key=lambda entry: (similarities[entry], entry.applies_to(row)), default=None)
        if closest is None or similarities[closest] < _MIN_SIMILARITY:
            continue
        kinds = find_kinds(row.preceding_faults, signature)
        circumstances = "" if kinds is None else f", {describe_kinds(kinds)},"
        yield f"`{signature}`{circumstances} is new; the accepted failure that it resembles most is {closest}"


def _measure_similarity(signature: Signature, entry: AcceptedFailure) -> float:
    """Return a number from 0 to 1. Two titles of the same kind, such as two panics, are at least similar."""
    if entry.names(signature):
        return 1.0
    if signature.checker != entry.signature.checker:
        return 0.0
    rules = [str(each).partition(": ")[2] for each in (signature, entry.signature)]
    ratio = SequenceMatcher(a=rules[0], b=rules[1]).ratio()
    kinds = [rule.partition(" in ")[0].partition(": ")[0] for rule in rules]
    return _MIN_SIMILARITY + (1 - _MIN_SIMILARITY) * ratio if kinds[0] == kinds[1] else ratio
