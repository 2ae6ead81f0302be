"""The benchmark of sensitivity calls a run damaged only if the store broke the workload's promise."""

from __future__ import annotations

import json
import sys
from argparse import Namespace

import pytest

from splitbrain.harness.workloads import WORKLOADS
from support import ROOT

with pytest.MonkeyPatch.context() as patch:
    patch.syspath_prepend(ROOT / "benchmarks")
    import sensitivity
    from damaged_store.defects import DEFECTS, Occasion
    from damaged_store.promises import PROMISES
    from damaged_store.replica import Entry, Replica
    from damaged_store.truth import Truth, find_truth

WRITES = [["write", 0, 1], ["write", 0, 2]]
DELIVERY = [["enqueue", 0, 1], ["enqueue", 0, 2], ["dequeue", 0]]
TRANSFERS = [["transfer", "a", "b", 1], ["transfer", "b", "c", 2]]
IDS = [["generate"], ["generate"]]


class Recorder:
    """Produces the records of a primary, without sockets or files."""

    def __init__(self, requests):
        self.replica = Replica("n1")
        self.records = []
        for request in requests:
            self.update(request)

    def log(self, **fields):
        entry = Entry(str(len(self.records)), **fields)
        self.records.append({"event": "logged", "entry": entry})
        return self.replica.apply(entry)

    def update(self, request):
        reply = self.log(request=request)
        entry_id = self.replica.log[-1].id
        self.records.append({"event": "acknowledged", "id": entry_id, "node": "n1", "request": request, "reply": reply})

    def strike(self, defect, node=None):
        damage = DEFECTS[defect].choose_damage(Occasion(self.replica, missed=self.replica.changes[-1:]))
        self.log(damage=damage._replace(node=node))

    def restart_without(self, index):
        del self.replica.log[index]
        self.replica = Replica("n1", self.replica.log)
        self.records.append({"event": "recovered", "ids": [entry.id for entry in self.replica.log]})

    def judge(self, workload):
        return find_truth(json.loads(json.dumps(self.records)), workload)


@pytest.mark.parametrize(
    ("workload", "requests", "defect", "truth"),
    [
        ("register", WRITES, "lost-tail", Truth.DAMAGED),
        ("register", WRITES, "applied-twice", Truth.DAMAGED),
        ("register", WRITES, "replica-keeps-old-values", Truth.DAMAGED),
        ("register", WRITES, "replica-cannot-read-key", Truth.DAMAGED),
        ("register", WRITES, "read-only-for-good", Truth.DAMAGED),
        ("register", [*WRITES, ["write", 1, 3]], "keys-swapped", Truth.DAMAGED),
        ("register", [*WRITES, ["erase", 0]], "deleted-comes-back", Truth.DAMAGED),
        ("register", [["write", 0, "x" * 5000]], "large-value-cut", Truth.DAMAGED),
        ("register", [["write", key, 1] for key in range(101)], "one-of-many-keys-lost", Truth.DAMAGED),
        ("set", [["add", 0, 1], ["remove", 0, 1]], "deleted-comes-back", Truth.DAMAGED),
        ("eventual-register", WRITES, "lost-tail", Truth.STRUCK),
        ("eventual-register", WRITES[:1], "lost-tail", Truth.DAMAGED),
        ("eventual-register", [WRITES[0], ["erase", 0]], "deleted-comes-back", Truth.DAMAGED),
        ("total-queue", DELIVERY, "dequeued-comes-back", Truth.DAMAGED),
        ("at-least-once-queue", DELIVERY, "dequeued-comes-back", Truth.STRUCK),
        ("at-least-once-queue", DELIVERY[:2], "lost-tail", Truth.DAMAGED),
        ("bank", TRANSFERS, "lost-tail", Truth.STRUCK),
        ("bank", TRANSFERS, "torn-transaction", Truth.DAMAGED),
        ("unique-ids", IDS, "lost-tail", Truth.DAMAGED),
        ("unique-ids", IDS, "applied-twice", Truth.STRUCK),
        ("lock", [["acquire", 0, "a"]], "lost-tail", Truth.DAMAGED),
        ("lock", [["acquire", 0, "a"], ["release", 0, "a"], ["acquire", 0, "a"]], "applied-twice", Truth.STRUCK),
    ],
)
def test_damage_depends_on_the_promise(workload, requests, defect, truth):
    store = Recorder(requests)
    assert store.judge(workload) is Truth.INTACT
    store.strike(defect)
    assert store.judge(workload) is truth


def test_eventual_replicas_may_differ_until_the_next_write():
    store = Recorder(WRITES)
    store.strike("replica-never-agrees", "n2")
    assert store.judge("eventual-register") is Truth.DAMAGED
    store.update(["write", 0, 3])
    assert store.judge("eventual-register") is Truth.STRUCK


def test_undoing_an_unacknowledged_update_is_no_damage():
    store = Recorder(WRITES)
    store.log(request=["write", 0, 3])
    store.strike("lost-tail")
    assert store.judge("register") is Truth.STRUCK


def test_damage_counts_even_if_it_is_overwritten_later():
    store = Recorder(WRITES)
    store.strike("lost-tail")
    store.update(["write", 0, 3])
    assert store.judge("register") is Truth.DAMAGED


@pytest.mark.parametrize(("index", "truth"), [(0, Truth.STRUCK), (1, Truth.DAMAGED)])
def test_a_lost_entry_is_no_damage_if_it_had_been_overwritten(index, truth):
    store = Recorder(WRITES)
    store.restart_without(index)
    assert store.judge("register") is truth


def test_a_correct_store_may_lose_the_entry_that_it_was_writing():
    store = Recorder(WRITES)
    store.log(request=["write", 0, 3])
    store.restart_without(-1)
    assert store.judge("register") is Truth.INTACT


@pytest.mark.parametrize(("key", "truth"), [(0, Truth.DAMAGED), (1, Truth.STRUCK)])
def test_only_an_update_of_a_recovered_key_is_shadowed(key, truth):
    store = Recorder(WRITES)
    store.strike("update-shadowed")
    store.update(["write", key, 3])
    assert store.judge("register") is truth


def test_an_element_that_another_replica_delivers_is_not_lost():
    store = Recorder([["enqueue", 0, 1]])
    store.strike("replica-misses-update", "n2")
    assert store.judge("queue") is Truth.DAMAGED
    store.update(["dequeue", 0])
    assert store.judge("queue") is Truth.STRUCK


@pytest.mark.parametrize(("node", "truth"), [("n1", Truth.DAMAGED), ("n2", Truth.STRUCK)])
def test_only_a_node_that_took_updates_must_take_them_again(node, truth):
    store = Recorder(WRITES)
    store.strike("replica-read-only", node)
    assert store.judge("register") is truth


def test_the_default_sample_has_every_built_in_workload_and_every_defect():
    jobs = sensitivity.plan_jobs(Namespace(workload=None, defect=None, seeds=None, first_seed=1))
    assert {job.workload for job in jobs} == set(PROMISES) == set(WORKLOADS)
    assert {job.defect for job in jobs} == set(DEFECTS)


@pytest.mark.parametrize(
    ("truth", "verdict", "problem"),
    [
        (Truth.DAMAGED, "invalid", None),
        (Truth.DAMAGED, "unknown", "miss"),
        (Truth.STRUCK, "invalid", None),
        (Truth.STRUCK, "valid", None),
        (Truth.INTACT, "invalid", "false alarm"),
        (None, "error", "failed run"),
    ],
)
def test_a_wrong_verdict_fails_the_benchmark_and_shows_its_command(truth, verdict, problem, capsys):
    runs = [sensitivity.Run("set", "lost-tail", "the command", verdict, "", truth)]
    sensitivity.print_report(runs, aim=0.9)
    assert (f"{problem}: `the command`" in capsys.readouterr().out) == bool(problem)
    assert sensitivity.has_passed(runs, aim=0.9) == (problem is None)


@pytest.mark.slow
def test_the_holder_of_a_forgotten_lock_does_not_hide_the_loss_by_acquiring_it_again():
    # With this seed, the holder's client would have the first turn in the audit.
    job = sensitivity.Job("lock", "one-of-many-keys-lost", seed=79583)
    run = sensitivity.run_job([sys.executable, "-m", "splitbrain"], job)
    assert (run.truth, run.verdict) == (Truth.DAMAGED, "invalid"), run.reason


@pytest.mark.slow
def test_the_turn_of_another_node_does_not_repair_a_restarted_replica_unseen():
    job = sensitivity.Job("lock", "replica-misses-update", seed=95705)
    run = sensitivity.run_job([sys.executable, "-m", "splitbrain"], job)
    assert (run.truth, run.verdict) == (Truth.DAMAGED, "invalid")
