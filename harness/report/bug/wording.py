"""Say what was promised and what the faults did, for a reader who has only the report. The caller escapes the text."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.crash_recorder import NO_DATA_WANTED
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.fault import HELPER
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.report.evidence import is_custom_fault
from splitbrain.harness.safety.escape import short
from splitbrain.harness.stored_runs.run import read_isolation_level
from splitbrain.harness.workloads import WORKLOADS

_CHECKS = {
    "recovery": (
        "The nodes start again after a fault, and serve their clients whenever there is no fault, or only a fault "
        "that the cluster is meant to tolerate."
    ),
    "exits": "No node crashes by itself.",
    "invariants": (
        "The nodes keep the guarantees of the Raft algorithm, such as that a term has at most one leader, and that a "
        "committed entry is never lost or changed."
    ),
    "log-patterns": "No node logs a fatal error.",
}

_LINEARIZABLE = (
    "Each operation takes effect at one moment between its call and its reply, as if there were a single copy of "
    "the data (linearizability)."
)
_REGISTER = "A read returns the latest write to its key, and a write that was acknowledged or read is never undone."
_SET = "A set keeps each element that was acknowledged or read until a client removes it, and invents no element."
_SCAN = "A listing of a directory shows it as it was at one moment, with all writes that had been acknowledged."
_FEED = "A client that watches a directory receives every change, once and in order."
_LAG = "Replicas may lag behind, but once the faults and the updates have stopped,"
_DATA_TYPES = {
    "register": f"{_REGISTER} {_LINEARIZABLE}",
    "cas-register": f"{_REGISTER} A compare-and-set (`cas`) writes only over the expected value. {_LINEARIZABLE}",
    "set": _SET,
    "set-full": f"{_SET} {_LINEARIZABLE}",
    "queue": f"A queue delivers each acknowledged element exactly once, first in, first out. {_LINEARIZABLE}",
    "total-queue": "A queue delivers each acknowledged element exactly once, in any order, and invents none.",
    "at-least-once-queue": "A queue delivers each acknowledged element at least once, in any order, and invents none.",
    "counter": f"A counter includes each acknowledged increment exactly once. {_LINEARIZABLE}",
    "unique-ids": "No identifier is handed out twice.",
    "lock": (
        "A lock has at most one holder at a time, and a lease does not end early. If the lock hands out fencing "
        "tokens, each is higher than the last."
    ),
    "bank": "Transfers only move money between accounts, so every read of all balances shows the same total.",
    "log": "A log keeps each acknowledged record at one offset, and all readers get all records in that order.",
    "watch": f"{_FEED} {_SCAN}",
    "scan": _SCAN,
    "feed": _FEED,
    "eventual-register": f"{_LAG} all return the same value for a key, and some write to that key wrote this value.",
    "eventual-set": f"{_LAG} all have the same elements, including each that was acknowledged or read and not removed.",
    "eventual-counter": f"{_LAG} all return the same total, which includes each acknowledged increment exactly once.",
}
"""By the name of a built-in workload, or of the model that a custom workload uses."""
_DATA_TYPES["eventual-set-full"] = _DATA_TYPES["eventual-set"]

_RELAXATIONS = {
    "redelivers": "As an exception, a change may be delivered again.",
    "session-scans": "As an exception, a listing may be out of date if it has all that its client has written or seen.",
}

_SERIAL = "Transactions behave as if they ran one at a time"
_SNAPSHOT = (
    "Each transaction reads from one snapshot, and no two concurrent transactions both commit a write to one key"
)
_REAL_TIME = "Each sees all that had committed before it began"
_SESSION = "Each sees the earlier transactions of its own client"
_ISOLATION_LEVELS = {
    "strict-serializable": f"{_SERIAL}. {_REAL_TIME}",
    "strong-session-serializable": f"{_SERIAL}. {_SESSION}",
    "serializable": _SERIAL,
    "strong-snapshot-isolation": f"{_SNAPSHOT}. {_REAL_TIME}",
    "strong-session-snapshot-isolation": f"{_SNAPSHOT}. {_SESSION}",
    "snapshot-isolation": _SNAPSHOT,
    "repeatable-read": "A transaction reads only committed data, and keeps seeing the rows that it has seen",
    "read-atomic": "A transaction reads only committed data, and sees either all writes of another or none",
    "monotonic-atomic-view": "A transaction reads only committed data, and after one write of another sees all of them",
    "read-committed": "A transaction sees the writes of another only once that has committed",
    "read-uncommitted": "The writes of two transactions take effect in the same order on every key",
}

_REFERENCES = {
    r" \(history\.jsonl:\d+\)": "",  # "a lost write (history.jsonl:17)"
    r"(more lines|are listed) in results\.json": r"\1 in {timeline}",  # "... 9 more lines in results.json"
    r"; see [\w.+-]+/node\.log": "; see {timeline}",  # "n1 exited with status 1; see n1/node.log"
    r"(?<![\w/.+-])([\w.+-]+)/(?:node|fatal-lines)\.log:\d+": r"\1",  # "n1/node.log:17: checksum mismatch"
    r"(?<![\w/.+-])([\w.+-]+)/trace\.jsonl:(\d+)": r"event \2 of \1",  # "n1/trace.jsonl:17"
    r"; if the other nodes cannot take over, set `has_failover = False`": "",
    # "; if it needs longer, raise `startup_timeout_s` or --startup-timeout"
    r"(; if [^;,]{1,60}, raise|, set by) `\w+` or --[a-z-]+": "",
    r" If it needs longer, raise `\w+` or --[a-z-]+\.| \(`\w+` or --[a-z-]+\)": "",
    re.escape(NO_DATA_WANTED): "the test was set up to keep no data",
}
"""What stored messages say about a run's files and the tester's settings, and what a report says instead."""

_SHORTHAND = {
    r"\bdisk: (\S+(?: \(writes\))?) disk of ": r"disk (\1) on ",  # "lose disk of n1" sounds as if all data were gone
    r"(?<= s  heal )( +)(\S+) ends$": r"\1the fault `\2` ends",
    r"(?<=\. )(\d+ of \d+ keys)\.": r"Violations were found on \1.",  # in the runs of earlier releases
    r"possible (states?) when the marked operation returned": r"the \1 that a correct system could have had at `>`",
}
"""Phrases of stored messages that only splitbrain's users know, and their meanings."""


def describe_promise(run: Path, test: Test, check: str, model: str | None) -> str:
    """Return what a system that passes the check guarantees. `model` is that of the counterexample, if there is one."""
    if check != "linearizable":
        return _CHECKS.get(check, f"The system passes `{short(check)}`, a check that the tester wrote for it.")
    if level := read_isolation_level(run):
        promise = _ISOLATION_LEVELS.get(level, "Concurrent transactions affect each other only as far as is allowed")
        return f"{promise} (the isolation level `{short(level)}`)."
    if test.workload not in WORKLOADS:
        return _describe_custom_promise(test, model)

    name = test.workload
    if test.consistency == EVENTUAL:
        name = f"{EVENTUAL}-{name.removeprefix(f'{EVENTUAL}-')}"
    declared = (test.consistency or "").split(",")
    exceptions = [sentence for relaxation, sentence in _RELAXATIONS.items() if relaxation in declared]
    promise = _DATA_TYPES.get(name) or _describe_custom_promise(test, model)
    return " ".join([promise, *exceptions])


def _describe_custom_promise(test: Test, model: str | None) -> str:
    if model:
        promise = _DATA_TYPES.get(model, _LINEARIZABLE)
    else:
        promise = "The replies that clients get pass a check that the tester wrote."
    if about := WORKLOADS.find(test.workload).about:
        promise += f" The test: {about.rstrip('.')}."
    return promise


def explain_faults(rows: Sequence[FaultRow]) -> list[str]:
    """Return a sentence for each kind of fault among the rows, in the order of their first occurrence."""
    return list(dict.fromkeys(map(_explain_fault, rows)))


def _explain_fault(row: FaultRow) -> str:
    if is_custom_fault(row):
        return f"`{short(row.fault)}` is an action that the tester wrote for this system, and ran on the named nodes."
    about = FAULTS[row.fault].about
    without_pattern = re.sub(r"=/.*/", "", row.asked)  # as in `disk:lose:on=/compaction/`
    words = without_pattern.split(":")[1:]
    kind = next((word for word in words if word in about.kinds), None)
    sentence = f"`{row.fault}` ({kind}) {about.kinds[kind]}." if kind else f"`{row.fault}` {about.does}."
    helper = next((word.partition("=")[2] for word in words if word.startswith(f"{HELPER}=")), None)
    return f"{sentence} Here it was aimed at the helper {short(helper)}." if helper else sentence


def rephrase(text: str, timeline: str) -> str:
    """Return a stored message for a reader who has only the report. `timeline` is its file of log lines."""
    for pattern, replacement in (_REFERENCES | _SHORTHAND).items():
        text = re.sub(pattern, replacement.format(timeline=timeline), text)
    return text
