"""The properties of a store with revisions, after the guarantees of etcd's API. O(n log n), without a search.

Each key is a directory of names. Its history is valid if its writes can be given distinct revisions such that:

- Acknowledgements, events and scans agree about each revision, and show only writes that did not fail (`log`).
- A write exceeds its floor, the highest revision of the operations that returned before it began. A scan reaches its
  floor. Watches may lag (`order`).
- A scan equals the log up to its revision (`scans`).
- A stream delivers exactly the changes between `after` and its position, once, in order, and a revision in one reply.
  Compaction can only end it (`streams`).

In these modules, each guarantee has a function `check_...` or `_check_...`, whose first sentence defines it.

Validity is decided exactly, except for acknowledged writes whose revision no client learned. Each such write must fit
into a gap of the log, but they do not compete for the gaps. A valid verdict says how many there were.
"""

from collections.abc import Iterator

from splitbrain.checkers.history import NEVER, History
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.properties import FINAL_WATCH, WATCH_POLLS, WatchModel
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding, Undecided
from splitbrain.checkers.properties.watch.log import Log
from splitbrain.checkers.properties.watch.operations import Directory, list_directories
from splitbrain.checkers.properties.watch.order import Order
from splitbrain.checkers.properties.watch.scans import check_deletes_were_requested, check_scans
from splitbrain.checkers.properties.watch.streams import check_streams, check_streams_catch_up

MIN_COVERAGE = 1 / 2
"""The share of writes that streams, or without any the scans, must have passed. Compaction may take the rest."""

_CAUSES = (
    AnomalyName.INVENTED_EVENT,
    AnomalyName.UNEXPECTED_VALUE,
    AnomalyName.REVISION_GOES_BACK,
    AnomalyName.CONFLICTING_REVISIONS,
    AnomalyName.EARLY_PROGRESS,
    AnomalyName.SPLIT_REVISION,
    AnomalyName.REORDERED_EVENT,
)
"""These are reported first, since they bring violations of other kinds with them."""


def find_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield one violation of each kind for each key. Raises ModelError for a malformed argument."""
    assert isinstance(model, WatchModel)
    operation_names = {op.f for op in history.columns.examples}
    has_watches = not operation_names.isdisjoint(WATCH_POLLS)

    write_count = covered_count = unseen_count = 0
    for key, directory in list_directories(history).items():
        log = Log(directory)
        # These must be listed first, because `order.check` gives revisions to some of them.
        silent_deletes = [write for write in directory.writes if not write.revision and write.deleted_name is not None]
        order = Order(log, model.session_scans)
        order.check()
        check_streams(log, model.redelivers)
        absences = check_scans(log)
        check_deletes_were_requested(log, absences, silent_deletes)
        possible_stall = check_streams_catch_up(log, order.due_writes)

        yield from sorted(log.violations.values(), key=_rank)
        if problem := directory.problem or possible_stall:
            yield Undecided(key, problem, lacks_operations=not directory.problem)
        elif _is_written_but_never_read(directory):
            reason = "no scan or watch succeeded, so a lost write would go undetected"
            yield Undecided(key, reason, lacks_operations=True)

        if has_watches and _is_only_stored(directory):
            continue
        write_count += len(log.revisions) + order.unseen_count
        unseen_count += order.unseen_count
        covered_count += _count_watched_writes(log) if has_watches else _count_scanned_writes(directory)

    readers = "streams" if has_watches else "scans"
    coverage = f"{readers} covered {covered_count} of {write_count} writes"
    if not covered_count or covered_count < MIN_COVERAGE * write_count:
        reason = f"{coverage}, too few to tell; at least half must be read before they are compacted"
        yield Undecided(None, reason, lacks_operations=True)

    yield Caveat(coverage)
    if unseen_count:
        yield Caveat(
            f"the revisions of {unseen_count} writes were never seen, so these writes were only partly checked"
        )
    if has_watches and FINAL_WATCH not in operation_names:
        yield Caveat(f"stalls were not checked, since there is no {FINAL_WATCH}")
    if model.redelivers:
        yield Caveat("events were allowed to repeat")
    if model.session_scans:
        yield Caveat("scans had only session guarantees")


def _rank(violation: Contradiction) -> tuple[bool, int, bool]:
    """Return a sort key that puts causes before their effects, and otherwise earlier violations first."""
    may_be_effect = violation.anomaly not in _CAUSES
    if violation.anomaly is AnomalyName.REVISION_GOES_BACK:
        # A stream may show such a write at its true revision, as if invented, before the write itself has returned.
        moment = violation.blocked.call_rank
    else:
        moment = violation.blocked.return_rank
    # A conflict loses ties, since a write whose revision goes back often takes the revision of another write.
    is_conflict = violation.anomaly is AnomalyName.CONFLICTING_REVISIONS
    return may_be_effect, moment, is_conflict


def _is_written_but_never_read(directory: Directory) -> bool:
    if directory.streams or directory.scans:
        return False
    return any(write.end != NEVER for write in directory.writes)


def _is_only_stored(directory: Directory) -> bool:
    """Return whether the key was written once and scanned, but never watched. Many such keys only fill the store."""
    return len(directory.writes) == 1 and bool(directory.scans) and not directory.streams


def _count_watched_writes(log: Log) -> int:
    return sum(log.count_between(low, high) for low, high in log.watched_spans)


def _count_scanned_writes(directory: Directory) -> int:
    highest_scanned = max((scan.revision for scan in directory.scans), default=0)
    return sum(0 < write.revision <= highest_scanned for write in directory.writes)
