"""Runs of `shaped_store`, and the oracle that judges them. To see one line for each case, run this in `tests`:

    python -m support.defects.shaped_cases cas-register/hash+witness/dead-replica fault=pause moment_s=0 --keep runs
    python -m support.defects.shaped_cases --random 50 --seed 1
    python -m support.defects.shaped_cases --cells /leader/

A case is written as `WORKLOAD/SHAPES/FLAWS`, followed by the other fields of `Case` that differ from their defaults.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass, fields
from enum import IntEnum
from functools import cache
from pathlib import Path
from random import Random

from splitbrain.harness.checks import obligations
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import Run, run_case
from splitbrain.harness.workloads import WORKLOADS
from support import SUPPORT
from support.defects import shaped_rules as rules
from support.defects.shaped_rules import DEFECTS, FLAWS, HANDICAPS, SHAPES, VICTIM, Access, Placement

PLAIN = "any"
"""The name of the cluster without any shape, in which any node serves everything."""
FAULTS = ("kill", "pause", "partition", "restart")
OUTAGE_S = 0.6
QUIET_S = 0.4
"""No client works for this long before the audit, so that the defects have begun by then."""

STORING_WORKLOADS = [name for name in WORKLOADS if name != "unique-ids"]
REGISTERS = ("register", "cas-register", "eventual-register")
SETS = ("set", "set-full")
TRANSACTIONS = ("list-append", "rw-register", "predicate")
DIRECTORIES = ("watch", "scan", "feed")
WITHOUT_READS = ("lock", "queue", "total-queue", "at-least-once-queue")
AT_ONE = ("unreadable-at-one", "late-at-one", "hangs-at-one")
LOSSES = [name for name, defect in DEFECTS.items() if defect.effect == rules.LOSE]

# -- what makes sense


def suits(name, workload):
    """Return whether a shape or a flaw makes sense for the workload."""
    match name:
        case "size-limit" | "limit-by-key" | "large-refused" | "old-large-refused":
            return workload in REGISTERS  # no other values vary in size
        case "deletes-ignored":
            return workload in (*REGISTERS, *SETS, *DIRECTORIES)
        case "lagging":
            # The other workloads have no weaker promise under which any read may be stale.
            return workload in ("eventual-register", *SETS, "counter", "log", *TRANSACTIONS)
        case _ if name in ("unreadable", *AT_ONE, *HANDICAPS):
            return workload not in WITHOUT_READS
        case "hash" | "range" | "moved" | "partial" | "declared-quota" | "no-new-keys":
            return workload != "bank"  # it has no keys
        case _ if name == "old-ignored" or name in LOSSES:
            return workload != "bank"  # it promises only a total, which stays right without whole transfers
    return True


def must_harm(defect, shape, workload):
    """Return whether the defect is sure to do harm in a case that has the defaults otherwise."""
    if not suits(defect, workload):
        return False
    victim_reads = _victim_serves(shape, "read") and workload not in WITHOUT_READS
    victim_updates = _victim_serves(shape, "write")
    match defect:
        case "dead-replica":
            return victim_reads or victim_updates
        case "one-kind-refused":
            return victim_updates
        case "unreadable-at-one":
            return victim_reads
        case "no-new-keys":
            return "quota" not in shape  # the quota may be used up
    return True


@cache
def _victim_serves(shape, kind):
    return VICTIM in Placement([shape], has_failed_over=True).list_nodes(kind, 0)


# -- cases


@dataclass(frozen=True)
class Case:
    """The clients work for `moment_s` before the fault, during the fault, and for `work_s` after it.

    `flaws` are defects and handicaps. With `has_one_error`, all refusals of shapes and flaws have the same text.
    """

    workload: str = "register"
    shapes: tuple[str, ...] = ()
    flaws: tuple[str, ...] = ()
    fault: str = "kill"
    moment_s: float = 3.0
    work_s: int = 0
    rate: int = 40
    concurrency: int = 6
    seed: int = 1
    has_one_error: bool = True
    preload: int = 0

    def __str__(self):
        name = f"{self.workload}/{'+'.join(self.shapes) or PLAIN}/{'+'.join(self.flaws) or 'none'}"
        changed = [field.name for field in fields(self)[3:] if getattr(self, field.name) != field.default]
        return " ".join([name, *(f"{field}={getattr(self, field)}" for field in changed)])

    @classmethod
    def parse(cls, text):
        name, *words = text.split()
        workload, shapes, flaws = name.split("/")
        options = dict(word.split("=") for word in words)
        options = {field: value if field == "fault" else json.loads(value.lower()) for field, value in options.items()}
        shapes = () if shapes == PLAIN else tuple(shapes.split("+"))
        return cls(workload, shapes, () if flaws == "none" else tuple(flaws.split("+")), **options)


def list_addable_flaws(case):
    flaws = [flaw for flaw in rules.GENERATED if suits(flaw, case.workload) and flaw not in case.flaws]
    # Streams that take turns at one slow queue are idle for so long that such a server would end each after one poll.
    ends_streams = "idle-timeout" in case.shapes and case.workload in ("watch", "feed")
    return [flaw for flaw in flaws if not (ends_streams and flaw.startswith("queued"))]


def draw_case(choose, flaw_counts=(0, 1, 2, 2)):
    """Return a case with one or two shapes, and some flaws. `choose` returns one element of a sequence."""
    workload = choose(STORING_WORKLOADS)
    shapes = [shape for shape in (PLAIN, *SHAPES) if suits(shape, workload)]
    moment_s = choose([3.0, 2.0, 0.5, 0.0])
    shapes = tuple(shape for shape in _draw_distinct(choose, shapes, choose([1, 2, 2])) if shape != PLAIN)
    return Case(
        workload,
        shapes=shapes,
        flaws=_draw_distinct(choose, list_addable_flaws(Case(workload, shapes)), choose(flaw_counts)),
        fault=choose(FAULTS),
        moment_s=moment_s,
        # In a shorter run, even a correct system may be too little tested for a verdict.
        work_s=choose([work_s for work_s in rules.WORK_S if moment_s + work_s >= 3]),
        rate=choose([40, 25, 120]),
        concurrency=choose([6, 9, 12]),
        seed=choose(range(1, 100)),
        has_one_error=choose([True, False]),
    )


def _draw_distinct(choose, names, count):
    drawn = []
    while len(drawn) < count:
        drawn.append(choose([name for name in names if name not in drawn]))
    return tuple(drawn)


def _list_cells():
    """Return each shape with each workload: once correct, and with defects until those have met both axes."""
    pairs = [(shape, workload) for shape in (PLAIN, *SHAPES) for workload in STORING_WORKLOADS]
    possible = {pair: [name for name in DEFECTS if must_harm(name, *pair)] for pair in pairs if suits(*pair)}
    names = [f"{workload}/{shape}/none" for shape, workload in possible]
    meetings = defaultdict(int)

    def add(defect, shape, workload):
        names.append(f"{workload}/{shape}/{defect}")
        meetings[defect, shape] += 1
        meetings[defect, workload] += 1

    for (shape, workload), defects in possible.items():
        add(min(defects, key=lambda defect: meetings[defect, shape] + meetings[defect, workload]), shape, workload)
    for (shape, workload), defects in possible.items():
        for defect in defects:
            if not (meetings[defect, shape] and meetings[defect, workload]):
                add(defect, shape, workload)
    return [Case.parse(name) for name in names]


CELLS = _list_cells()

# -- runs


def _list_steps(case):
    fault = [f"start {case.fault} on {VICTIM}"]
    if case.fault != "restart":
        fault += [f"wait {OUTAGE_S}s", f"stop {case.fault}"]
    before = [f"wait {case.moment_s}s"] if case.moment_s else []
    after = [f"wait {case.work_s}s"] if case.work_s else []
    return [*before, *fault, *after, "end workload", f"wait {QUIET_S}s"]


def _choose_adapter(case):
    declares = {
        "Standby": "standby" in case.shapes,
        "Quota": "declared-quota" in case.shapes,
        "Eventual": "lagging" in case.shapes and case.workload in (*SETS, "counter"),
    }
    name = "".join(name for name, is_declared in declares.items() if is_declared)
    return f"{SUPPORT / 'defects' / 'shaped_store.py'}:{name or 'Store'}"


def _format_tuning(case):
    settings = dict.fromkeys([*case.shapes, *case.flaws], "on")
    settings |= {"workload": case.workload, "salt": case.seed % rules.SALTS, "work-s": case.work_s}
    if case.has_one_error:
        settings["one-error"] = "on"
    if "lagging" in case.shapes:
        settings["isolation"] = "serializable"
    return ",".join(f"{name}={value}" for name, value in settings.items())


def run_steps(case, steps, directory):
    """Run the case's store through the steps of a scenario, and return the run."""
    test = define_case(
        system=_choose_adapter(case),
        workload=case.workload,
        tuning=_format_tuning(case),
        scenario=steps,
        env="sim",
        nodes=len(rules.NODES),
        time_limit=0.1,  # one round
        recovery_timeout=rules.RECOVERY_TIMEOUT_S,
        rate=case.rate,
        concurrency=str(case.concurrency),
        seed=case.seed,
        preload=case.preload or None,
    )
    return run_case(test, directory)


def play(case, directory):
    """Run the case in the simulator, keep the run in the directory, and return the `Outcome`."""
    run = run_steps(case, _list_steps(case), directory)
    logs = [(run.directory / node / "node.log").read_text() for node in rules.NODES]
    assert not any("Traceback" in log for log in logs), f"the store is broken: {run.directory}"
    records = [json.loads(line) for line in logs[0].splitlines() if line.startswith("{")]
    assert {"event": "onset"} in records, f"the store has missed the fault of {case}: {run.reason}"
    return Outcome(case, run, _collect(records, "harm"), _collect(records, "struck"))


def _collect(records, event):
    accesses = defaultdict(list)
    for record in records:
        if record["event"] == event:
            accesses[record["name"]] += [Access(*access) for access in record["accesses"]]
    return dict(accesses)


# -- the oracle


class Severity(IntEnum):
    """How strongly a run reports a harm."""

    VALID = 0
    UNKNOWN = 1
    INVALID = 2


@dataclass(frozen=True, repr=False)
class Outcome:
    """A run, and the server's truth: the accesses that each defect has `taken`, and that anything has `struck`."""

    case: Case
    run: Run
    taken: dict[str, list[Access]]
    struck: dict[str, list[Access]]

    def __repr__(self):
        reason = "" if self.run.verdict == "valid" else f": {self.run.reason}"
        return f"{self.case} | harm: {'+'.join(self.harms) or 'none'} | {self.run.verdict}{reason} | {self.warnings}"

    @property
    def warnings(self):
        return dict(self.run.results.warnings)

    @property
    def unmet(self):
        audit = self.run.results.audit
        return [each for each in audit.obligations if each.outcome != obligations.MET] if audit else []

    @property
    def harms(self):
        """The defects that have done harm which clients can see."""
        owed = {name: taken for name, taken in self.taken.items() if not self._may_have_moved(name, taken)}
        return [name for name, taken in owed.items() if name not in LOSSES or not self._may_hide(taken[0].key)]

    def _may_have_moved(self, name, taken):
        """Partial replicas may move, and only the keys of the calm have a known number of them."""
        is_of_calm = any(access.key < WORKLOADS[self.case.workload].new_key_count for access in taken)
        return "partial" in self.case.shapes and name in AT_ONE and not is_of_calm

    @property
    def workload_end_ns(self):
        """A time between the workload's last operation and the audit's first."""
        ends = [event.time for event in self.run.events if event.process == "nemesis"]
        return max(ends) + int((self.case.work_s + QUIET_S / 2) * 1e9)

    @property
    def hidden_losses(self):
        """The losses that the workload's own operations may have covered up."""
        return self.taken.keys() - self.harms

    @property
    def severity(self):
        return Severity[self.run.verdict.name]

    def find_broken_law(self):
        """Return what is wrong with the verdict, or None."""
        if not all(warning.advice for warning in self.run.results.warning_details):
            return "a warning does not say what to do"
        if self.harms:
            return None if self.run.verdict == "invalid" or self._has_ended_unseen() else "a harm was not reported"
        if any(name not in HANDICAPS for name in {*self.taken, *self.struck} & {*FLAWS}):
            return None  # a defect has struck, but it took nothing that was owed, so no verdict is wrong
        if self.run.verdict != "valid" and not self._is_undecided_queue() and not self._is_starved_workload():
            return "a correct system is not valid"
        if any(warning.may_be_damage for warning in self.run.results.warning_details):
            return "a correct system has a warning that may mean damage"
        return None

    def _has_ended_unseen(self):
        """A handicap can hold up the audit until a defect is over. The run must then say that it was late."""
        is_held_up = bool(HANDICAPS.keys() & set(self.case.flaws))
        return is_held_up and rules.LATE_KEYS.keys() >= set(self.harms) and "audit" in self.warnings

    def _is_undecided_queue(self):
        """An indeterminate dequeue can leave a history undecided. Any other doubt would let the law hold by itself."""
        has_doubt = any(event.f == "dequeue" and event.type == "info" for event in self.run.events)
        return self.run.verdict == "unknown" and self._find_undecided() == {"linearizable"} and has_doubt

    def _is_starved_workload(self):
        """A handicap that holds up the workload's clients can leave too few operations for a verdict."""
        is_held_up = bool(self.case.work_s and HANDICAPS.keys() & set(self.case.flaws))
        return self.run.verdict == "unknown" and self._find_undecided() == {"stats"} and is_held_up

    def _find_undecided(self):
        return {name for name, check in self.run.results.checks.items() if check.verdict != "valid"}

    def _may_hide(self, lost_key):
        """Return whether an operation of the workload may explain or replace a lost key. One of the audit may not."""
        fault_ns = min(event.time for event in self.run.events if event.process == "nemesis")
        end_ns = self.workload_end_ns
        for operation in self.run.history:
            kind = _find_update_kind(operation, lost_key)
            if kind is None or operation.status == "fail" or operation.call_time > end_ns:
                continue
            is_late = operation.return_time is None or operation.return_time >= fault_ns
            if operation.status == "info" and (is_late or kind in rules.REMOVALS):
                return True
            if is_late and kind in ("write", "w", "erase", "remove"):
                return True
            if kind == "erase" and self.case.workload == "eventual-register":
                return True  # any update may win, however early it was
        return False


def _find_update_kind(operation, key):
    """Return how the operation updates the key, or None if it does not."""
    if operation.f == "txn":
        return next((f for f, own_key, _ in operation.value if own_key == key and f not in ("r", "select")), None)
    return operation.f if operation.key == key and operation.f not in rules.READS else None


# -- by hand


def _report(case, keep):
    """Play the case, print its line, and return whether it has kept the laws."""
    with tempfile.TemporaryDirectory() as scratch:
        outcome = play(case, keep or Path(scratch))
    problem = outcome.find_broken_law()
    print(f"WRONG ({problem})" if problem else "ok", outcome, outcome.run.directory if keep else "", flush=True)
    return problem is None


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("case", nargs="*", help="one or more cases")
    parser.add_argument("--cells", metavar="TEXT", help="run the cells of the matrix whose names contain the text")
    parser.add_argument("--random", type=int, default=0, metavar="COUNT", help="run random cases")
    parser.add_argument("--seed", type=int, default=1, help="of the random cases")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the runs there")
    options = parser.parse_args()

    random = Random(options.seed)
    cases = [Case.parse(text) for text in re.split(r" (?=\S+/)", " ".join(options.case)) if text]
    cases += [cell for cell in CELLS if options.cells is not None and options.cells in str(cell)]
    cases += [draw_case(random.choice) for _ in range(options.random)]
    broken = [case for case in cases if not _report(case, options.keep)]
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
