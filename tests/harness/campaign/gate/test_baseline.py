"""A baseline excuses only the failures that it lists, and only where they were accepted."""

import json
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
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.testing.keywords import define_case
from support.runs.campaigns import CELL, STALE, accepting, summary

LOST = Signature("linearizable", "lost write")
LEGACY = Signature("linearizable", "no order explains it", "read after write")


@pytest.fixture
def failed(rows):
    """A function: a fully checked run of this release with these failures, in a cell with these changes."""

    def row(*signatures, is_fully_checked=True, **changes):
        fields = {"signatures": signatures, "legacy_signatures": (LEGACY,), "is_fully_checked": is_fully_checked}
        return rows("invalid", signature=signatures[0], cell=msgspec.structs.replace(CELL, **changes), **fields)

    return row


@pytest.fixture
def accept(tmp_path):
    """A function: the baseline of these runs, written to a file and read again."""

    def written(*accepted, before=baseline.EMPTY_BASELINE):
        baseline.write_baseline(tmp_path / "known.json", accepted, before)
        return baseline.read_baseline(tmp_path / "known.json")

    return written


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


def test_an_entry_is_unused_only_if_its_scope_was_tested(rows, failed, accept):
    known = accept(failed(STALE), failed(LOST, workload="set"))
    assert evaluate_gate([rows()], Gate(), known).gone == [STALE]


def test_an_old_baseline_keeps_its_meaning_until_it_is_rewritten(rows, failed, accept):
    old, later = accepting(LEGACY), [rows(), failed(LOST), failed(STALE, workload="set"), rows(cell=CELL)]
    assert evaluate_gate(later, Gate(), old).new_failures == 0
    assert evaluate_gate(later, Gate(), accept(failed(STALE), before=old)).new_failures == 2


def test_a_failure_accepted_from_an_old_run_matches_when_it_recurs(rows, failed, accept):
    old_run = rows("invalid", signature=LEGACY)
    decision = evaluate_gate([failed(STALE), failed(STALE, workload="set")], Gate(), accept(old_run))
    assert decision.new_failures == 1
    comparison = compare_campaigns([old_run], [failed(STALE, LOST)])
    assert ([group.signature for group in comparison.new], comparison.gone) == ([LOST], [])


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


@pytest.mark.slow
def test_an_accepted_stale_read_does_not_excuse_data_loss(splitbrain, monkeypatch):
    Path("faulty.py").write_text(WORKLOAD)

    def gate(bugs, seed, *options):
        monkeypatch.setenv("BUGS", bugs)
        words = ["--env", "sim", "--nodes", 1, "--nemesis", "none", "--workload", "faulty.py", "--time-limit", 2]
        words += ["--seeds", f"{seed}..{seed}", "--shrink-budget", 0, "--store", bugs + str(seed)]
        code, out, err = splitbrain("campaign", *words, "--gate", "--json", *options)
        decision = summary(out)["gate"]
        return code, [group["signature"]["rule"] for group in decision["failures"] if not group["known"]], err

    assert gate("stale", 1, "--write-baseline", "known.json")[:2] == (1, ["stale read"])
    assert gate("stale", 2, "--baseline", "known.json")[:2] == (0, [])
    spelled = ("--workload", "faulty.py:Faulty", "--tuning", "reads=quorum")
    assert gate("stale", 3, "--baseline", "known.json", *spelled)[:2] == (0, [])
    assert gate("stale,lose", 2, "--baseline", "known.json")[:2] == (1, ["lost write"])

    old = {"baseline": 1, "every_check": True, "failures": [{"signature": msgspec.to_builtins(LEGACY)}]}
    Path("old.json").write_text(json.dumps(old))
    _, new, err = gate("stale", 3, "--baseline", "old.json")
    assert new == []
    assert "old.json has unscoped entries" in err
    assert "--write-baseline old.json" in err


@pytest.mark.parametrize("loss", [LOST, Signature("linearizable", "lost element")])
def test_only_an_earlier_release_means_dirty_reads_by_a_loss(failed, accept, loss):
    dirty = Signature("linearizable", "dirty read")
    current = accept(failed(loss))
    assert not current.accepts(failed(dirty), dirty)
    assert not accept(failed(dirty)).accepts(failed(loss), loss)

    old = msgspec.structs.replace(current, names_dirty_reads=False)
    for accepted in (old, accept(failed(dirty), before=old)):
        assert accepted.accepts_exactly(failed(dirty, loss))

    assert not compare_campaigns([failed(loss)], [failed(dirty)]).new
    assert compare_campaigns([msgspec.structs.replace(failed(loss), names_dirty_reads=True)], [failed(dirty)]).new


@pytest.mark.parametrize(
    ("rule", "shape", "is_accepted"),
    [
        ("dirty read", "", True),
        ("stale read", "", True),
        ("a version goes back", "read", True),
        ("no order explains it", "get", True),
        ("no order explains it", "cas", False),
        ("lost write", "", False),
    ],
)
def test_a_dirty_read_of_a_concurrent_write_is_accepted_under_its_other_names(failed, accept, rule, shape, is_accepted):
    dirty = Signature("linearizable", "dirty read", "concurrent writes")
    other = Signature("linearizable", rule, shape)
    assert accept(failed(other)).accepts(failed(dirty), dirty) == is_accepted
    assert bool(compare_campaigns([failed(other)], [failed(dirty)]).new) != is_accepted
    assert not accept(failed(dirty)).accepts(failed(other), other)


@pytest.mark.parametrize(
    ("rule", "is_accepted"),
    [
        ("erase no longer succeeds at a node", True),
        ("erase no longer succeeds on a key", False),
        ("a size of value is no longer accepted", False),
    ],
)
def test_an_earlier_baseline_accepts_the_kinds_that_its_audits_left_untried(rows, tmp_path, rule, is_accepted):
    first, further = Signature("recovery", "write no longer succeeds at a node"), Signature("recovery", rule)
    current = baseline.write_baseline(
        tmp_path / "known.json", [rows("invalid", signature=first, legacy_signatures=(first,))]
    )
    earlier = msgspec.structs.replace(current, exact_signatures=False)
    both = rows("invalid", signature=first, signatures=(first, further), legacy_signatures=(first,))
    assert earlier.accepts(both, further) == is_accepted
    assert not earlier.accepts(rows("invalid", signature=further, legacy_signatures=(further,)), further)
    assert not current.accepts(both, further)
    assert baseline.write_baseline(tmp_path / "known.json", [both], earlier).accepts(both, further)


HIDDEN = Signature("login", "cannot log in with $PW $PW today")
REVEALED = Signature("login", "cannot log in with correct horse today")


def write_as_earlier_release(accept, *rows):
    return msgspec.structs.replace(accept(*rows), hides_secrets=False)


def test_an_earlier_entry_with_a_secret_accepts_its_failure_and_no_other(failed, accept):
    earlier = write_as_earlier_release(accept, failed(REVEALED))
    assert earlier.accepts(failed(HIDDEN), HIDDEN)
    for rule in ("cannot log out with $PW $PW today", "cannot log in with $PW today", "$PW"):
        assert not earlier.accepts(failed(Signature("login", rule)), Signature("login", rule))


def test_a_rewritten_baseline_loses_the_secret_and_keeps_the_note(failed, accept):
    earlier = write_as_earlier_release(accept, failed(REVEALED))
    noted = msgspec.structs.replace(earlier, failures=[msgspec.structs.replace(earlier.failures[0], note="#7")])
    rewritten = accept(failed(HIDDEN), before=noted)
    assert [(entry.signature, entry.note) for entry in rewritten.failures] == [(HIDDEN, "#7")]
    assert rewritten.hides_secrets
    assert accept(failed(STALE), before=noted).accepts(failed(HIDDEN), HIDDEN)


def test_in_a_new_baseline_only_a_secret_stands_for_a_secret(failed, accept):
    renamed = Signature("login", "cannot log in with $OTHER $OTHER today")
    assert accept(failed(HIDDEN)).accepts(failed(renamed), renamed)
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


def test_a_failure_is_neither_new_nor_gone_because_its_secret_is_now_hidden(failed):
    comparison = compare_campaigns([failed(REVEALED)], [failed(HIDDEN)])
    assert (len(comparison.known), comparison.new, comparison.gone) == (1, [], [])


@pytest.mark.parametrize("name", ["lock-token", "cookie", "compaction-pass"])
def test_a_setting_whose_name_only_sounds_secret_keeps_its_scope(failed, accept, name):
    accepted = accept(failed(STALE, tuning=f"{name}=fencing"))
    assert accepted.accepts(failed(STALE, tuning=f"{name}=fencing"), STALE)
    assert not accepted.accepts(failed(STALE, tuning=f"{name}=random"), STALE)


def test_an_operator_with_a_dollar_sign_is_no_placeholder(failed, accept):
    accepted, other = Signature("updates", "$set was lost"), Signature("updates", "$inc was lost")
    for known in (accept(failed(accepted)), write_as_earlier_release(accept, failed(accepted))):
        assert not known.accepts(failed(other), other)
    assert not accept(failed(STALE, tuning="update=$set")).accepts(failed(STALE, tuning="update=$inc"), STALE)


def test_a_placeholder_in_a_new_entry_excuses_no_other_word(failed, accept):
    other = Signature("login", "cannot log $OTHER with $PW $PW today")
    assert not accept(failed(HIDDEN)).accepts(failed(other), other)
