"""The signature of a crash says how a node ended, and nothing that differs between two runs with the same bug."""

import asyncio

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.checks.liveness import crash_violation
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.cluster.exits import Exit
from splitbrain.harness.failures.signature import all_signatures
from splitbrain.harness.systems.base import NodeStatus, System
from splitbrain.harness.testing.keywords import define_case
from support.samples.observations import examined, judge_run

ABORTED = -6


class Machines:
    """An environment in which some nodes have ended, each with its statuses so far and its last log line."""

    nodes = ("n1", "n2", "n3")

    def __init__(self, ended):
        self.ended, self.admin_connections = ended, self

    def now_ns(self):
        return 0

    async def on_all(self, nodes, action):
        return {node: await action(node) for node in nodes}

    async def call_adapter(self, function, *arguments):
        return await function(*arguments)

    async def is_running(self, node):
        return node not in self.ended

    async def unexpected_exits(self, node):
        return [decode_exit_status(7, status) for status in self.ended[node][:-1]]

    async def last_log_line(self, node):
        return self.ended[node][-1]


class Db(System):
    async def ask_status(self, connections, node, timeout_s):
        return NodeStatus() if await connections.is_running(node) else None


class Counting(Db):
    def problem(self, nodes, statuses):
        return "one node is down" if len(statuses) == 2 else "the quorum is lost"


def recovery(system=Db, **ended):
    problem = asyncio.run(Cluster(Machines(ended), system()).wait_healthy(0))
    events = [
        Event(index=at, time=at, type=kind, process=0, f="read", key=1) for at, kind in enumerate(["invoke", "ok"])
    ]
    observations = examined(unhealthy=problem)
    return judge_run(define_case(seed=1, env="sim", nemesis="none"), observations, events).checks["recovery"]


def rules(check):
    return [signature.rule for signature in all_signatures("recovery", check)]


@pytest.mark.parametrize(
    ("how", "rule"),
    [
        ((1, "fatal: out of file descriptors"), "a node exited with code 1"),
        ((2, None), "a node exited with code 2"),
        ((ABORTED, "panic: checksum mismatch in /srv/wal"), "a node was ended by SIGABRT"),
        ((1, "KeyError: 'apple'"), "a node exited with code 1 KeyError"),
        ((1, "n1: java.io.IOException: /srv/wal"), "a node exited with code 1 IOException"),
        ((1, "cannot open /srv/LastError"), "a node exited with code 1"),
        ((1, ABORTED, "after a restart"), "a node was ended by SIGABRT"),
    ],
)
def test_the_signature_says_how_a_node_ended(how, rule):
    assert rules(recovery(n1=how)) == [rule]


@pytest.mark.parametrize("system", [Db, Counting])
def test_it_does_not_matter_which_and_how_many_nodes_ended(system):
    one = recovery(system, n2=(1, "KeyError: 'apple'"))
    two = recovery(system, n1=(1, "KeyError: 'pear'"), n3=(1, "KeyError: 7"))
    assert rules(one) == rules(two) == ["a node exited with code 1 KeyError"]


def test_each_way_in_which_nodes_ended_has_a_signature():
    check = recovery(n1=(ABORTED, "bye"), n2=(1, "bye"))
    assert rules(check) == ["a node exited with code 1", "a node was ended by SIGABRT"]


def test_a_node_whose_ending_is_unknown_is_still_reported():
    (rule,) = rules(recovery(n1=("bye",)))
    assert rule.endswith("no answer from and a node exited")


def test_the_built_in_raft_has_an_unusual_exit_code_in_its_signature():
    usual, unusual = (crash_violation(Exit("n1", decode_exit_status(7, code), 0, 0)) for code in (1, 3))
    assert (usual.rule, unusual.rule) == ("a node exited by itself", "a node exited by itself with code 3")
