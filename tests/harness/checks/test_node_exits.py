"""The signature of a crash says why a node ended, and nothing that differs between two runs with the same bug."""

import asyncio

import pytest

from splitbrain.checkers.history import Event
from splitbrain.harness.agent.panics import add_output
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.cluster.base import Cluster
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
        return [
            add_output(decode_exit_status(7, status), self.ended[node][-1] or "") for status in self.ended[node][:-1]
        ]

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
        ((1, "fatal: segment 3 is damaged"), "fatal error: segment _ is damaged"),
        ((2, None), "a node exited with code 2"),
        ((2, "INFO serving"), "a node exited with code 2"),
        ((ABORTED, "checksum mismatch in /srv/wal"), "SIGABRT: checksum mismatch in _"),
        ((1, "cannot open /srv/LastError"), "exit: cannot open _"),
        ((3, "cannot open /srv/wal"), "exit: cannot open _"),
        ((1, -11, "after a restart"), "a node crashed with SIGSEGV"),
        ((-9, "cannot open /srv/wal"), "a node was ended by SIGKILL"),
    ],
)
def test_the_signature_says_why_a_node_ended_or_else_how(how, rule):
    assert rules(recovery(n1=how)) == [rule]


@pytest.mark.parametrize("system", [Db, Counting])
def test_it_does_not_matter_which_and_how_many_nodes_ended(system):
    one = recovery(system, n2=(1, "KeyError: 'apple'"))
    two = recovery(system, n1=(1, "KeyError: 'pear'"), n3=(1, "KeyError: 7"))
    assert rules(one) == rules(two) == ["exit: KeyError: _"]


def test_each_way_in_which_nodes_ended_has_a_signature():
    check = recovery(n1=(ABORTED, "bye"), n2=(1, "bye"), n3=(1, "FATAL the log has a hole"))
    assert rules(check) == [
        "a node crashed with SIGABRT",
        "a node exited with code 1",
        "fatal error: the log has a hole",
    ]


def test_a_node_whose_ending_is_unknown_is_still_reported():
    (rule,) = rules(recovery(n1=("bye",)))
    assert rule == "a node does not answer, and a node exited"
