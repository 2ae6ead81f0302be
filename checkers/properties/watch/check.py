"""The properties of a store with revisions, after the guarantees of etcd's API. O(n log n), without a search.

Each key is a directory of names. Its history is valid if its writes can be given distinct revisions such that:

- Acknowledgements, events and scans agree about each revision, and show only writes that did not fail (`log`).
- A write exceeds its floor, the highest revision of the operations that returned before it began. A scan reaches its
  floor. Watches may lag (`order`).
- A scan equals the log up to its revision (`scans`).
- A stream delivers exactly the changes between `after` and its position, once, in order, and a revision in one reply.
  Compaction can only end it (`streams`).

That is decided exactly, except for acknowledged writes whose revision no client learned. Each of these must fit into
a gap of the log, but they do not compete for the gaps. A valid verdict says how many there were.
"""

from collections.abc import Iterator

from splitbrain.checkers.history import NEVER, History
from splitbrain.checkers.models import Model
from splitbrain.checkers.models.anomaly_names import AnomalyName
from splitbrain.checkers.models.properties import FINAL_WATCH, WatchModel
from splitbrain.checkers.properties.findings import Caveat, Contradiction, Finding, Undecided
from splitbrain.checkers.properties.watch.log import Log
from splitbrain.checkers.properties.watch.operations import list_directories
from splitbrain.checkers.properties.watch.order import Order
from splitbrain.checkers.properties.watch.scans import match_deletes, replay_scans
from splitbrain.checkers.properties.watch.streams import check_stalls, check_streams

MIN_COVERAGE = 1 / 2
"""The share of writes that streams, or without any the scans, must have passed. Compaction may take the rest."""

_CAUSES = (
    *(AnomalyName.INVENTED_EVENT, AnomalyName.UNEXPECTED_VALUE, AnomalyName.REVISION_GOES_BACK),
    *(AnomalyName.CONFLICTING_REVISIONS, AnomalyName.EARLY_PROGRESS, AnomalyName.SPLIT_REVISION),
    AnomalyName.REORDERED_EVENT,
)
"""These are reported first, since they bring violations of other kinds with them."""


def find_violations(history: History, model: Model) -> Iterator[Finding | Caveat]:
    """Yield one violation of each kind for each key. Raises ModelError for a malformed argument."""
    assert isinstance(model, WatchModel)
    names = {op.f for op in history.columns.examples}
    has_watches = not names.isdisjoint(("watch", FINAL_WATCH))
    total = covered = unseen = 0
    for key, directory in list_directories(history).items():
        log = Log(directory)
        order, stall = _check_log(log, model)
        yield from sorted(log.violations.values(), key=_rank)
        if problem := directory.problem or stall:
            yield Undecided(key, problem)
        elif not (directory.streams or directory.scans) and any(write.end != NEVER for write in directory.writes):
            yield Undecided(key, "no scan or watch succeeded, so a lost write would go undetected")
        total, unseen = total + len(log.revisions) + order.unseen, unseen + order.unseen
        if has_watches:
            covered += sum(log.count_between(*span) for span in log.spans)
        else:
            scanned = max((scan.revision for scan in directory.scans), default=0)
            covered += sum(0 < write.revision <= scanned for write in directory.writes)
    coverage = f"{'streams' if has_watches else 'scans'} covered {covered} of {total} writes"
    if not covered or covered < MIN_COVERAGE * total:
        yield Undecided(None, f"{coverage}, too few to tell; at least half must be read before they are compacted")
    caveats = {
        coverage: True,
        f"the revisions of {unseen} writes were never seen, so these were only partly checked": unseen,
        f"stalls were not checked, since there is no {FINAL_WATCH}": has_watches and FINAL_WATCH not in names,
        "events were allowed to repeat": model.redelivers,
        "scans had only session guarantees": model.session_scans,
    }
    yield from (Caveat(clause) for clause, applies in caveats.items() if applies)


def _rank(violation: Contradiction) -> tuple[bool, int, bool]:
    """Order causes before their effects. A write whose revision goes back often takes that of another."""
    anomaly = violation.anomaly
    operation = violation.blocked
    # A stream may show such a write at its true revision, as if invented, before the write itself has returned.
    moment = operation.call_rank if anomaly is AnomalyName.REVISION_GOES_BACK else operation.return_rank
    return anomaly not in _CAUSES, moment, anomaly is AnomalyName.CONFLICTING_REVISIONS


def _check_log(log: Log, model: WatchModel) -> tuple[Order, str]:
    """Record the violations in the log. Return its order, and why a stall is undecided if one is."""
    deletes = [write for write in log.directory.writes if not write.revision and write.deleted_name is not None]
    order = Order(log, model.session_scans)
    order.check()
    check_streams(log, model.redelivers)
    match_deletes(log, [*replay_scans(log)], deletes)
    return order, check_stalls(log, order.due)
