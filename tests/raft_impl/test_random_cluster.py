"""Random schedules of messages, ticks, crashes and operator commands: figure 3 holds at every step, service returns."""

import os
import random
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from splitbrain.checkers.raft.check import check_invariants
from support.plugins.sweeps import sweep

ACTIONS = {"deliver": 560, "tick": 160, "request": 60, "sync": 200, "crash": 3, "start": 8, "cut": 3, "heal": 4}
OPERATOR = {"change": 3, "transfer": 2}
"""What an operator does to a cluster whose nodes also take snapshots."""

TURNS = {"busy": 12, "poll": 30, "background": 20, "cut": 2, "heal": 6, "start": 30, "request": 120, "tick": 100}

STEPS = 10_000


def act(cluster, rng, actions=ACTIONS):
    """One random step of the world."""
    action = rng.choices(list(actions), list(actions.values()))[0]
    name = rng.choice(cluster.names)
    alive = name in cluster.nodes
    if action == "deliver" and cluster.network:
        deliver(cluster, rng)
    elif action == "tick":
        cluster.tick(name)
    elif action == "request" and alive:
        cluster.request(name, *rng.choice([("write", "x"), ("write", "y"), ("cas", "x"), ("read", "x")]))
    elif action == "sync" and cluster.unsynced:
        cluster.sync(rng.choice(sorted(cluster.unsynced)))
    elif action == "crash" and alive:
        cluster.crash(name, power=rng.random() < 0.7)
    elif action == "start" and not alive:
        cluster.start(name)
    elif action == "change" and alive:
        voters = rng.sample(cluster.names, rng.randint(1, len(cluster.names)))
        cluster.request(name, "change_membership", None, value=dict.fromkeys(voters, ""))
    elif action == "transfer" and alive:
        cluster.request(name, "transfer", rng.choice([None, *cluster.names]))
    elif action == "busy":
        cluster.busy.add(name)
    elif action == "poll":
        cluster.busy.discard(name)
        cluster.poll(name)
    elif action == "background" and name in cluster.background:
        cluster.finish_background(name)
    elif action == "cut":
        cluster.isolate(name)
    elif action == "heal":
        cluster.heal()


def deliver(cluster, rng):
    """Deliver, drop or duplicate one of the oldest messages."""
    position = rng.randrange(min(len(cluster.network), 6))
    if rng.random() < 0.02:
        del cluster.network[position]
    else:
        cluster.deliver(position, keep=rng.random() < 0.02, poll=rng.random() < 0.6)


def recover(cluster):
    """Heal everything and wait until a write succeeds."""
    cluster.heal()
    cluster.hold_syncs = False
    for name in cluster.names:
        if name not in cluster.nodes:
            cluster.start(name)
        if name in cluster.unsynced:
            cluster.sync(name)
    for _ in range(300):
        cluster.run(1)
        leader = cluster.leader()
        if leader is not None and cluster.ask(leader.config.node, "write", value="last").ok:
            return leader
    raise AssertionError("no service after everything was healed")


@pytest.mark.rotated
@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("seed", sweep(range(12), 4))
def test_figure_3_holds_under_random_faults(make_cluster, seed, size):
    rng = random.Random(f"{seed}/{size}")
    cluster = make_cluster(size, seed)
    cluster.hold_syncs = True
    for _ in range(STEPS):
        act(cluster, rng)
    leader = recover(cluster)
    cluster.run(20)
    assert {node.register.digest for node in cluster.nodes.values()} == {leader.register.digest}
    assert cluster.ask(leader.config.node, "read").value == "last"


@pytest.mark.rotated
@pytest.mark.parametrize("seed", sweep(range(12), 4))
def test_figure_3_holds_with_snapshots_transfers_and_changes_of_membership(make_cluster, seed):
    rng = random.Random(seed)
    cluster = make_cluster(3, seed, snapshot_entries=rng.choice([5, 40]), chunk_bytes=rng.choice([50, 10**5]))
    cluster.join("n4")
    cluster.join("n5")
    cluster.hold_syncs = True
    for _ in range(STEPS):
        act(cluster, rng, ACTIONS | OPERATOR)
    leader = recover(cluster)
    cluster.run(40)
    members = [cluster.nodes[name] for name in leader.core.configurations.latest.members]
    assert {node.register.digest for node in members} == {leader.register.digest}


@pytest.mark.rotated
@pytest.mark.parametrize("seed", sweep(range(24), 6))
def test_all_invariants_hold_whatever_happens_between_two_polls(make_cluster, seed, tmp_path):
    """Messages, requests, ticks and the ends of syncs share long turns. A snapshot may be written meanwhile."""
    rng = random.Random(seed)
    choices = {"snapshot_entries": (1, 3, 8), "apply_per_tick": (0, 1, 3), "large_registers": (0, 100)}
    settings = {name: rng.choice(values) for name, values in choices.items()}
    cluster = make_cluster(3, seed, check=False, segment_bytes=rng.choice([100, 2000]), **settings)
    cluster.join("n4")
    cluster.hold_syncs = True
    for _ in range(STEPS):
        act(cluster, rng, ACTIONS | OPERATOR | TURNS)
    for name in cluster.names:
        if name in cluster.nodes:
            cluster.crash(name, power=True)
        cluster.start(name)
        records = [record for record in cluster.records if record.node == name]
        (tmp_path / name).mkdir(exist_ok=True)
        (tmp_path / name / "trace.jsonl").write_bytes(msgspec.json.Encoder().encode_lines(records))
    result = check_invariants(tmp_path, cluster.names)
    assert result.verdict == "valid", f"{result.reason}\n{result.render()}"


def violations(make_cluster, mutant, seeds):
    """Return in how many of the seeds the mutant breaks a rule."""
    found = 0
    for seed in range(seeds):
        rng = random.Random(f"{seed}/3")
        cluster = make_cluster(3, seed, mutant=mutant)
        cluster.hold_syncs = True
        try:
            for _ in range(STEPS):
                act(cluster, rng)
        except AssertionError:
            found += 1
    return found


@pytest.mark.integration
@pytest.mark.parametrize("mutant", ["E8", "E11", "R2", "R3"])
def test_the_same_schedules_catch_known_bugs(make_cluster, mutant):
    """A test of the test: rules that never fire prove nothing."""
    assert violations(make_cluster, mutant, seeds=12) > 0


DIGEST = """
import importlib.util, random, sys, zlib

def load(name, path):
    spec = importlib.util.spec_from_file_location(name, path)
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module

cluster = load("conftest", sys.argv[1]).Cluster(5, seed=3)
act = load("schedules", sys.argv[2]).act
cluster.hold_syncs = True
rng, digest = random.Random(3), 0
for _ in range(4000):
    act(cluster, rng)
for record in cluster.trace.records:
    digest = zlib.crc32(repr(record).encode(), digest)
print(len(cluster.trace.records), digest)
"""


@pytest.mark.slow
def test_the_same_seed_gives_the_same_trace_in_any_process():
    here = Path(__file__).parent
    files = [str(here / "conftest.py"), str(here / "test_random_cluster.py")]
    runs = [
        subprocess.run(
            [sys.executable, "-c", DIGEST, *files],
            env={**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": str(here.parent)},
            capture_output=True,
            text=True,
            timeout=60,
            check=True,
        ).stdout
        for hash_seed in ("1", "2")
    ]
    assert runs[0] == runs[1]
    assert int(runs[0].split()[0]) > 100
