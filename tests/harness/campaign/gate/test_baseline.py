"""A baseline excuses only the failures that it lists, and only where they were accepted."""

import re
import shlex
from pathlib import Path

import msgspec
import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.campaign.gate import baseline
from splitbrain.harness.campaign.gate.compare import compare_campaigns
from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.definition.spellings import Spellings
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.testing.keywords import define_case
from support.runs.campaigns import CELL, STALE, summary

LOST = Signature("linearizable", "lost write")
UNEXPLAINED = Signature("linearizable", "no order explains it", "read after write")
FATAL = Signature("log-patterns", "CORRUPT")
SCOPE = baseline.Scope.from_cell(CELL)


@pytest.fixture
def failed(rows):
    """A function: a fully checked run with these failures, in a cell with these changes."""

    def row(*signatures, is_fully_checked=True, **changes):
        fields = {"signatures": signatures, "is_fully_checked": is_fully_checked}
        return rows("invalid", signature=signatures[0], cell=msgspec.structs.replace(CELL, **changes), **fields)

    return row


@pytest.fixture
def accept(tmp_path):
    """A function: the baseline of these runs, written to a file and read again."""

    def written(*accepted, before=baseline.EMPTY_BASELINE):
        (tmp_path / "known.json").unlink(missing_ok=True)
        baseline.write_baseline(tmp_path / "known.json", accepted, before)
        return baseline.read_baseline(tmp_path / "known.json")

    return written


@pytest.fixture
def old_baseline(tmp_path):
    """A function: a baseline of another version with these entries, each a signature, a note and a scope."""

    def read(*entries):
        failures = [{"signature": each, "note": note, "scope": scope} for each, note, scope in entries]
        stored = {"baseline": 1, "version": "0.2.0", "failures": failures}
        (tmp_path / "old.json").write_bytes(msgspec.json.encode(stored))
        return baseline.read_baseline(tmp_path / "old.json")

    return read


def list_entries(known):
    return {(entry.signature, entry.note, entry.scope) for entry in known.failures}


@pytest.mark.parametrize("change", [{"system": "kv.py"}, {"workload": "set"}, {"tuning": "a=1"}, {"mutant": "Q1"}])
def test_a_failure_is_accepted_only_in_its_scope(failed, accept, change):
    decision = evaluate_gate([failed(STALE), failed(STALE, **change)], Gate(), accept(failed(STALE)))
    assert (decision.verdict, decision.new_failures) == (Verdict.INVALID, 1)
    assert [(group.known, group.count) for group in decision.failures] == [(False, 1), (True, 1)]


def test_other_axes_and_spellings_do_not_matter(failed, accept):
    known = accept(failed(STALE, system=str(Path.cwd() / "kv.py"), tuning="a=1,b=2"))
    assert evaluate_gate([failed(STALE, system="./kv.py", tuning="b=2,a=1", nodes=5)], Gate(), known).passed


DB = """
from splitbrain import System

class Db(System):
    workloads = ("register", "set")
    settings = {"sync": ("yes", "no"), "reads": ("leader", "any")}
"""


@pytest.mark.parametrize(
    ("one", "other", "is_same"),
    [
        ({"system": "db.py"}, {"system": "./db.py:Db"}, True),
        ({"system": "two.py:Db"}, {"system": "two.py:Other"}, False),
        ({"system": "db.py"}, {"system": "two.py:Db"}, False),
        ({"system": "db.py"}, {"system": "db.py", "workload": "register"}, True),
        ({"system": "db.py"}, {"system": "db.py", "workload": "set"}, False),
        ({"system": "db.py"}, {"system": "db.py", "tuning": "sync=yes"}, True),
        ({"system": "db.py"}, {"system": "db.py", "tuning": "sync=no"}, False),
        ({"system": "db.py", "tuning": "sync=yes"}, {"system": "db.py", "tuning": "sync=no"}, False),
        ({"system": "db.py", "tuning": "sync=no"}, {"system": "db.py", "tuning": "reads=leader,sync=no"}, True),
        ({"system": "db.py", "tuning": "sync=yes,sync=no"}, {"system": "db.py", "tuning": "sync=no,sync=yes"}, False),
        ({}, {"tuning": "reads=quorum"}, True),
        ({}, {"tuning": "random"}, False),
        ({}, {"tuning": "snapshot-entries=100000"}, False),  # the default only of real nodes
        ({"tuning": "snapshot_entries=5"}, {"tuning": "snapshot-entries=5"}, True),
    ],
)
def test_options_match_if_they_select_the_same(failed, accept, tmp_path, monkeypatch, one, other, is_same):
    monkeypatch.chdir(tmp_path)
    Path("db.py").write_text(DB)
    Path("two.py").write_text(f"{DB}\nclass Other(Db): ...")

    def run(options):
        system = options.get("system", "raft")
        workload = options.get("workload") or SYSTEMS.find(system).workloads[0]
        test = msgspec.structs.replace(define_case(seed=1, env="sim"), system=system, workload=workload)
        return msgspec.structs.replace(failed(STALE, **options), spellings=test.spellings())

    for accepted, later in ((run(one), run(other)), (run(other), run(one))):
        assert evaluate_gate([later], Gate(), accept(accepted)).passed == is_same


def test_a_default_that_has_changed_is_another_tuning(failed, accept):
    def run(default, **options):
        return msgspec.structs.replace(failed(STALE, **options), spellings=Spellings(default_tuning=(default,)))

    assert not evaluate_gate([run("sync=no")], Gate(), accept(run("sync=yes", tuning="sync=yes"))).passed


def test_a_known_failure_does_not_hide_a_new_one_in_the_same_run(failed, accept):
    decision = evaluate_gate([failed(STALE, LOST)], Gate(), accept(failed(STALE)))
    assert [(group.signature, group.known) for group in decision.failures] == [(LOST, False)]


def test_a_run_with_known_failures_is_evidence_only_if_it_was_fully_checked(failed, accept):
    known = accept(failed(STALE))
    assert evaluate_gate([failed(STALE)], Gate(), known).passed
    assert evaluate_gate([failed(STALE, is_fully_checked=False)], Gate(), known).verdict is Verdict.UNKNOWN
    (notice,) = evaluate_gate([failed(STALE), failed(STALE, is_fully_checked=False)], Gate(), known).notices
    assert "not fully checked" in notice


def test_runs_that_differ_only_in_their_revision_are_one_trial(rows):
    run = rows()
    copies = [msgspec.structs.replace(run, cell=msgspec.structs.replace(run.cell, revision=each)) for each in (1, 2)]
    assert evaluate_gate(copies, Gate()).bound == evaluate_gate([run], Gate()).bound


def test_an_entry_is_unused_only_if_its_scope_was_tested(rows, failed, accept):
    known = accept(failed(STALE), failed(LOST, workload="set"))
    assert evaluate_gate([rows()], Gate(), known).gone == [STALE]


def test_an_old_entry_accepts_only_its_own_signature_in_its_own_scope(failed, old_baseline):
    row = failed(STALE, LOST, FATAL)
    old = old_baseline((STALE, "", SCOPE), (LOST, "", None))
    assert [old.accepts(row, failure) for failure in row.failures] == [True, False, False]
    assert not old.accepts(failed(STALE, workload="set"), STALE)


def test_an_unused_entry_fails_nothing(rows, old_baseline):
    decision = evaluate_gate([rows()], Gate(), old_baseline((STALE, "", SCOPE), (LOST, "", None)))
    assert decision.passed
    assert set(decision.gone) == {STALE, LOST}


def test_a_rewrite_moves_each_note_to_the_failures_that_resemble_its_entry(failed, accept, old_baseline):
    old = old_baseline((STALE, "#1", None), (UNEXPLAINED, "#2", None), (FATAL, "#3", None))
    rewritten = accept(failed(STALE), failed(LOST), before=old)
    notes = {(entry.signature, entry.scope): entry.note for entry in rewritten.failures}
    assert notes.keys() == {(STALE, SCOPE), (LOST, SCOPE), (UNEXPLAINED, None), (FATAL, None)}
    assert (notes[UNEXPLAINED, None], notes[FATAL, None]) == ("#2", "#3")
    assert "#2" in notes[LOST, SCOPE] != "#2", "a note that was only guessed must say so"
    assert notes[STALE, SCOPE] == f"#1; {notes[LOST, SCOPE]}"
    assert (FATAL, "#3", SCOPE) in list_entries(accept(failed(FATAL), before=rewritten))


def test_a_rewrite_keeps_an_old_entry_that_has_a_scope(failed, accept, old_baseline):
    rewritten = accept(failed(LOST), before=old_baseline((STALE, "#1", SCOPE)))
    assert (STALE, "#1", SCOPE) in list_entries(rewritten)
    assert ["#1" in entry.note for entry in rewritten.failures] == [True, True]


def test_no_failure_resembles_an_entry_that_is_current_or_used_or_for_something_else(failed, accept, old_baseline):
    old = old_baseline((STALE, "", SCOPE))
    assert old.find_successions([failed(LOST)])
    assert not accept(failed(STALE)).find_successions([failed(LOST)])
    assert not old.find_successions([failed(STALE, LOST)])
    assert not old.find_successions([failed(LOST, workload="set")])
    assert not old.find_successions([failed(FATAL)])


WORKLOAD = """
import os
from splitbrain import Completion, ObjectWorkload, check

class Faulty(ObjectWorkload):
    '''Stands for a store without versions, and checks its keys one by one.'''
    calls, has_readers = ["read", "write"], True
    log = {}

    def choose(self, random, worker, number):
        return "write", number

    async def call(self, client, operation):
        await client.call("read", 0)  # takes time, so that operations overlap
        bugs, log = os.environ["BUGS"], self.log.setdefault(operation.key, [])
        if operation.f == "write":
            log.append((operation.time, operation.value))
            return Completion("ok")
        until = operation.time - 30e6 * ("stale" in bugs)
        since = 2.6e9 if "lose" in bugs and operation.time > 2.6e9 else 0
        return Completion("ok", value=next((value for time, value in reversed(log) if since <= time <= until), None))

    def check(self, history, budget):
        results = (check(key, "register", budget=budget) for key in history.by_key())
        return next((result for result in results if result.verdict != "valid"), None) or check(history, "register")
"""


@pytest.fixture
def gate(splitbrain, monkeypatch):
    """A function: gate a campaign of a store with these bugs, and return the code, the new rules and the notices."""
    Path("faulty.py").write_text(WORKLOAD)

    def run(bugs, seed, *options):
        monkeypatch.setenv("BUGS", bugs)
        words = ["--env", "sim", "--nodes", 1, "--nemesis", "none", "--workload", "faulty.py", "--time-limit", 2]
        words += ["--seeds", f"{seed}..{seed}", "--shrink-budget", 0, "--store", bugs + str(seed)]
        code, out, _ = splitbrain("campaign", *words, "--gate", "--json", *options)
        decision = summary(out)["gate"]
        new = [group["signature"]["rule"] for group in decision["failures"] if not group["known"]]
        return code, new, decision["notices"]

    return run


@pytest.mark.slow
def test_an_accepted_stale_read_does_not_excuse_data_loss(gate):
    assert gate("stale", 1, "--write-baseline", "known.json")[:2] == (1, ["stale read"])
    assert gate("stale", 2, "--baseline", "known.json")[:2] == (0, [])
    spelled = ("--workload", "faulty.py:Faulty", "--tuning", "reads=quorum")
    assert gate("stale", 3, "--baseline", "known.json", *spelled)[:2] == (0, [])
    assert gate("stale,lose", 2, "--baseline", "known.json")[:2] == (1, ["lost write"])


@pytest.mark.integration
def test_the_gate_fails_with_an_old_baseline_and_prints_the_command_that_rewrites_it(gate, splitbrain):
    entry = {"signature": UNEXPLAINED, "note": "stale reads"}
    Path("my old.json").write_bytes(msgspec.json.encode({"baseline": 1, "version": "0.1.0", "failures": [entry]}))
    code, new, notices = gate("stale,lose", 2, "--baseline", "my old.json")
    assert (code, set(new)) == (1, {"stale read", "lost write"})

    (command,) = re.findall(r"`splitbrain (.*?)`", " ".join(notices))
    words = shlex.split(command)
    splitbrain(*words)
    rewritten = baseline.read_baseline(Path("my old.json"))
    assert {each.signature.rule for each in rewritten.failures if each.scope and "stale reads" in each.note} == set(new)
    code, out, _ = splitbrain(*words[:2], "--baseline", "my old.json", "--json")
    assert (code, summary(out)["notices"]) == (0, [])


@pytest.mark.parametrize("scope", [None, SCOPE])
def test_an_old_entry_does_not_excuse_another_check_of_the_same_run(rows, failed, old_baseline, scope):
    stored = msgspec.to_builtins(failed(STALE, FATAL)) | {"legacy_signatures": [UNEXPLAINED, FATAL]}
    row = msgspec.json.decode(msgspec.json.encode(stored), type=Row)
    old = old_baseline((UNEXPLAINED, "", scope), (STALE, "", scope))
    assert evaluate_gate([rows(), row], Gate(), old).verdict is Verdict.INVALID
    assert not old.accepts(row, FATAL)


def test_a_legacy_entry_accepts_only_its_signature_and_passes_its_note_on_once(failed, accept):
    old = baseline.Baseline(baseline.SCHEMA, [baseline.AcceptedFailure(STALE, "#7", SCOPE, legacy=True)])
    row = failed(STALE, UNEXPLAINED)
    assert evaluate_gate([row], Gate(), old).verdict is Verdict.INVALID
    assert [each.failure for each in old.find_successions([row])] == [UNEXPLAINED]

    rewritten = accept(row, before=old)
    assert {entry.signature for entry in rewritten.failures if "#7" in entry.note} == {STALE, UNEXPLAINED}
    assert not rewritten.find_successions([failed(STALE, Signature(STALE.checker, "another rule"))])


HIDDEN = Signature("login", "cannot log in with $PW $PW today")
RENAMED = Signature("login", "cannot log in with $OTHER $OTHER today")
REVEALED = Signature("login", "cannot log in with correct horse today")


@pytest.mark.parametrize("scope", [None, SCOPE])
def test_an_entry_with_a_secret_is_not_shown_and_a_rewrite_keeps_only_its_note(failed, accept, old_baseline, scope):
    old = old_baseline((REVEALED, "#7", scope))
    decision = evaluate_gate([failed(HIDDEN)], Gate(), old)
    assert decision.verdict is Verdict.INVALID
    assert b"horse" not in msgspec.json.encode(decision)
    assert list_entries(accept(failed(HIDDEN), before=old)) == {(HIDDEN, "#7", SCOPE)}


def test_an_unused_entry_is_shown_without_its_secret(rows, failed, accept, monkeypatch):
    known = accept(failed(REVEALED))
    assert not evaluate_gate([failed(HIDDEN)], Gate(), known).unused
    monkeypatch.setenv("DB_PASSWORD", "correct horse")
    decision = evaluate_gate([rows()], Gate(), known)
    assert decision.unused
    assert b"horse" not in msgspec.json.encode(decision)


def test_only_a_secret_stands_for_a_secret(failed, accept):
    assert accept(failed(HIDDEN)).accepts(failed(RENAMED), RENAMED)
    assert not accept(failed(HIDDEN)).accepts(failed(REVEALED), REVEALED)
    assert not accept(failed(REVEALED)).accepts(failed(HIDDEN), HIDDEN)


def test_a_scope_has_no_secret_and_matches_an_earlier_scope_that_has(failed, accept, monkeypatch):
    row = failed(STALE, tuning="password=Made-up-7391,reads=local")
    [entry] = accept(row).failures
    assert "7391" not in entry.scope.tuning
    monkeypatch.setenv("DB_PASSWORD", "Made-up-7391")
    for scope in (entry.scope, msgspec.structs.replace(entry.scope, tuning=row.cell.tuning)):
        assert scope.includes(row.cell, row.spellings)
        assert not scope.includes(failed(STALE, tuning="password=Made-up-7391").cell, row.spellings)


def test_a_failure_is_neither_new_nor_gone_because_its_secret_has_another_name(failed):
    comparison = compare_campaigns([failed(RENAMED)], [failed(HIDDEN)])
    assert (len(comparison.known), comparison.new, comparison.gone) == (1, [], [])


@pytest.mark.parametrize("name", ["lock-token", "cookie", "compaction-pass"])
def test_a_setting_whose_name_only_sounds_secret_keeps_its_scope(failed, accept, name):
    accepted = accept(failed(STALE, tuning=f"{name}=fencing"))
    assert accepted.accepts(failed(STALE, tuning=f"{name}=fencing"), STALE)
    assert not accepted.accepts(failed(STALE, tuning=f"{name}=random"), STALE)


def test_an_operator_with_a_dollar_sign_is_no_placeholder(failed, accept):
    accepted, other = Signature("updates", "$set was lost"), Signature("updates", "$inc was lost")
    assert not accept(failed(accepted)).accepts(failed(other), other)
    assert not accept(failed(STALE, tuning="update=$set")).accepts(failed(STALE, tuning="update=$inc"), STALE)


def test_a_placeholder_in_a_new_entry_excuses_no_other_word(failed, accept):
    other = Signature("login", "cannot log $OTHER with $PW $PW today")
    assert not accept(failed(HIDDEN)).accepts(failed(other), other)
