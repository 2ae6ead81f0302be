"""Find the failures that may come from what the guest lacks: a file of this machine, or an instruction.

Either can make a program exit, complain or hang. Neither excuses a wrong answer.
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from splitbrain.checkers.history import Event, History
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.history import may_still_become_valid
from splitbrain.harness.checks.judge import SAFETY_CHECKS
from splitbrain.harness.checks.node_exits import ExitRow
from splitbrain.harness.checks.results import Results, add_doubts, add_warning
from splitbrain.harness.cluster.ledger import EXITS, RECOVERY, build_doubt
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import Effect, Gap
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.hiding import Secrets, find_given_secrets
from splitbrain.harness.store import CLIENT_LOG, HISTORY
from splitbrain.harness.stored_runs.logs import list_logs
from splitbrain.harness.stored_runs.secrets import add_noted_secrets
from splitbrain.harness.vm.needs import Needs

_NO_INSTRUCTION = "the guest's processor may lack an instruction; build the program for x86-64-v3"
_NEVER_STARTED = "if this works with --env local, add what the guest lacks to `extra_files`"
_SIGILL = "SIGILL"
_NOT_FOUND = r"(?i)no such file|not found|NotFound|NoSuchFile|cannot (open|find)|unable to access|is not installed"
"""A line about a missing file, such as `open /etc/kv.conf: no such file` or `Unable to access jarfile /opt/kv.jar`."""
_MISSING_PROGRAM = r"(?m)([\w.+-]+)(?=: (?:command )?not found| is not installed|'\s*$)"
"""`tar` in `sh: 1: tar: not found`, in `tar is not installed`, and in `No such file or directory: 'tar'`."""
_ABSOLUTE_PATH = r"(?<![\w./])/[\w./+@-]*\w"
"""`/etc/kv.conf` in `cannot open /etc/kv.conf.`, but nothing in `data/log`."""
_MADE_BY_GUEST = r"/(proc|sys|dev|run)/|/tmp$"
_MAX_LISTED_FILES = 5

_Explain = Callable[[str], str | None]
"""Returns why the guest may be the cause of what a program has printed."""


def account_for_guest(test: Test, results: Results, events: Sequence[Event], run: Path, needs: Needs) -> Results:
    """Return the results with a doubt about each failure that the guest may explain, and a warning of missing files."""
    logs = [*list_logs(run), *untrusted.node_files(run, CLIENT_LOG)]
    texts = [log.read_text(errors="replace") for log in logs]
    texts += [share.error for share in results.errors]
    secrets = add_noted_secrets(find_given_secrets(), run, results.variables or (), results)
    explain = partial(_explain_output, needs=needs, secrets=secrets)
    missing = secrets.hide_in(describe_missing_files("\n".join(texts), needs))
    if missing:
        problem, _, advice = missing.rpartition("; ")
        results = add_warning(results, Gap(Effect.WARN, "missing files", problem, advice))

    reasons = {}
    for name, check in results.checks.items():
        if check.verdict is not Verdict.VALID and name not in SAFETY_CHECKS:
            reasons[name] = _explain_check(name, results, missing, explain)
    if reasons.get(RECOVERY) and _lacks_only_final_operations(test, results, events):
        reasons["linearizable"] = reasons[RECOVERY]

    doubts = [build_doubt(reason, checks=[name]) for name, reason in reasons.items() if reason]
    for doubt in doubts:
        doubt.end = events[-1].time / 1e9 if events else 0.0
    return add_doubts(results, doubts)


def _lacks_only_final_operations(test: Test, results: Results, events: Sequence[Event]) -> bool:
    """Return whether the history may be invalid only because the cluster did not recover, as with a full queue."""
    return "linearizable" in results.failed_checks and may_still_become_valid(test, History.of_events(events, HISTORY))


def _explain_check(name: str, results: Results, missing_in_logs: str | None, explain: _Explain) -> str | None:
    """Return why the guest, and not the system, may be the reason that this check did not pass; else None."""
    check = results.checks[name]
    if name == EXITS:
        reason = _explain_all([_explain_exit(row, explain) for row in results.exits if row.is_failure])
    elif name == RECOVERY:
        reason = _explain_no_recovery(results, missing_in_logs, explain)
    else:  # each failure may quote a program, such as a fatal log line about a child process
        quotes = [f"{check.reason}\n{check.detail}", *(f"{other.reason}\n{other.detail}" for other in check.others)]
        reason = _explain_all([explain(quote) for quote in quotes])

    if results.began_ns is None and not results.faults:  # nothing shows that the system can start in this image
        return reason or missing_in_logs or _NEVER_STARTED
    return reason


def _explain_all(reasons: Sequence[str | None]) -> str | None:
    """Return the first reason if every failure has one. A single failure without one is the system's."""
    return reasons[0] if reasons and all(reasons) else None


def _explain_no_recovery(results: Results, missing_in_logs: str | None, explain: _Explain) -> str | None:
    reasons = [_explain_exit(row, explain) for row in results.exits]
    reasons.append(explain(results.checks[RECOVERY].reason))
    if not results.exits:  # a node that keeps running may wait for a file or a program, whenever it said so
        reasons.append(missing_in_logs)
    return next(filter(None, reasons), None)


def _explain_exit(row: ExitRow, explain: _Explain) -> str | None:
    # A runtime may catch a signal, print its name, and exit in another way.
    return explain("\n".join([row.signal or "", row.cause or "", *row.last_lines]))


def _explain_output(text: str, needs: Needs, secrets: Secrets) -> str | None:
    if _SIGILL in text:
        return _NO_INSTRUCTION
    # The guest has hidden the secrets in its results, and a path may contain one.
    return secrets.hide_in(describe_missing_files(secrets.restore(text), needs))


def describe_missing_files(text: str, needs: Needs) -> str | None:
    """Name the files that error messages in the text ask for, and that this machine has but the guest has not."""
    complaints = "\n".join(line for line in text.splitlines() if re.search(_NOT_FOUND, line))
    paths = re.findall(_ABSOLUTE_PATH, complaints)
    for program in re.findall(_MISSING_PROGRAM, complaints):
        if found := shutil.which(program):
            paths.append(found)

    on_this_machine = {os.path.realpath(path) for path in paths if os.path.exists(path)}
    in_image = {*needs.paths, *needs.generated}
    missing = sorted(path for path in on_this_machine - in_image if not re.match(_MADE_BY_GUEST, path))
    if not missing:
        return None
    return f"the guest lacks {', '.join(missing[:_MAX_LISTED_FILES])}; add that to the adapter's `extra_files`"
