"""The benchmark of known bugs counts a violation only if the run identifies the bug."""

from __future__ import annotations

import json
from importlib import import_module

import pytest

from support import ROOT

OLD_EPOCH = "java.io.IOException: The current epoch, 1, is older than the last zxid, 8589934593"
UNLOADABLE_SNAPSHOT = "F> transaction rolled back during snapshot recovery"
NO_MEMBERS = "restarting member 8e in cluster cd at commit index 0\npublish error: request timed out\n"


@pytest.mark.parametrize(
    ("target", "check", "rule", "fault", "log", "numbers"),
    [
        ("etcd-3.4.16", "linearizable", "lost write", ("disk", 21), "", [1]),
        ("etcd-3.4.16", "linearizable", "lost write", ("disk", 30), "", []),
        ("etcd-3.4.23", "recovery", "no answer", ("kill", 0), NO_MEMBERS, [10]),
        ("etcd-3.4.23", "exits", "a node crashed", ("disk", 0), "[signal SIGBUS]\nbbolt.(*Cursor).search", [9]),
        ("etcd-3.4.23", "recovery", "no answer", ("kill", 0), NO_MEMBERS + "ready to serve", []),
        ("etcd-watch", "linearizable", "lost delete event", ("kill", 0), "compact 7", []),  # no delete has revision 7
        ("etcd-watch", "linearizable", "repeated event", ("kill", 0), "finished applying incoming snapshot", [20]),
        ("etcd-watch", "linearizable", "repeated event", ("kill", 0), "", []),
        ("zookeeper", "linearizable", "lost write", ("kill", 21), "Truncating log", [6]),
        ("zookeeper", "linearizable", "resurrected value", ("kill", 21), "Truncating log", [6]),
        ("zookeeper", "linearizable", "a version goes back", ("pause", 21), "Truncating log", []),
        ("zookeeper", "recovery", "a node exited", ("kill", 21), OLD_EPOCH, [8]),
        ("nats", "linearizable", "lost write", ("kill", 21), "", []),  # there is no block 10
        ("pysyncobj", "linearizable", "lost write", ("kill", 21), "", [11]),
        ("pysyncobj", "linearizable", "lost write", ("partition", 21), "", [12]),
        ("tarantool", "linearizable", "dirty read", ("kill", 21), "", [21]),
        ("tarantool", "linearizable", "lost write", ("kill", 21), "", []),
        ("tarantool", "recovery", "a node exited", ("kill", 21), UNLOADABLE_SNAPSHOT, [22]),
        ("tarantool", "exits", "a node crashed", ("kill", 21), "Segmentation fault\n#3 0x1 in txn_limbo_ack+9", [23]),
        ("tarantool", "exits", "a node crashed", ("kill", 21), "Segmentation fault\n#3 0x1 in tuple_unref_slow+9", []),
        ("tarantool", "recovery", "no write", ("kill", 21), "create file 'wal/07.xlog.inprogress': File exists", [24]),
        ("tarantool", "recovery", "a node exited", ("kill", 21), "create file '00.snap.inprogress': File exists", []),
    ],
)
def test_a_violation_is_a_known_bug_or_another_signature(
    tmp_path, monkeypatch, target, check, rule, fault, log, numbers
):
    faults = [{"fault": fault[0], "begin": fault[1], "end": fault[1] + 1}]
    assert find_bugs(tmp_path, monkeypatch, target, check, rule, faults, log) == (numbers, 0 if numbers else 1)


@pytest.mark.parametrize(
    ("target", "asked", "point", "loss", "numbers"),
    [
        ("beanstalkd", "kill", "after unlink binlog.#", {}, [13]),
        ("beanstalkd", "disk:torn", "after unlink binlog.#", {}, []),
        ("beanstalkd", "disk:fail-lose", "before sync binlog.# (write)", {}, [14]),
        ("turso", "disk:lose", "", {"files": {"db-wal": 1}}, [16]),
        ("turso", "disk:fail-lose", "", {"files": {"db-wal": 1}}, []),
        ("turso", "disk:lose", "", {"files": {"db": 1, "db-wal": 1}, "never_synced": ["db"]}, [17]),
    ],
)
def test_a_loss_is_identified_by_its_fault_its_point_and_its_files(
    tmp_path, monkeypatch, target, asked, point, loss, numbers
):
    fault = {"asked": asked, "point": {"name": point}, "evidence": {"lost": {"n1": loss}}}
    assert find_bugs(tmp_path, monkeypatch, target, "linearizable", "lost write", [fault], "")[0] == numbers


def find_bugs(tmp_path, monkeypatch, target, check, rule, faults, log):
    """Return the numbers of the bugs that such a run shows, and how many other signatures it has."""
    monkeypatch.syspath_prepend(ROOT / "benchmarks")
    known_bugs = import_module("known_bugs")
    write = {"f": "write", "status": "ok", "call_time": 20e9, "return_time": 20.1e9}
    read = {"f": "read", "status": "ok", "call_time": 23e9, "return_time": 23.1e9}
    violation = {"rule": rule, "window": [write, read], "blocked": read}
    results = {
        "checks": {check: {"verdict": "invalid", "violation": violation, "others": []}},
        "faults": faults,
    }
    (tmp_path / "results.json").write_text(json.dumps(results))
    (tmp_path / "row.json").write_text('{"verdict": "invalid"}')
    (tmp_path / "n1").mkdir()
    (tmp_path / "n1" / "node.log").write_text(log)
    findings = known_bugs.Findings()
    findings.add_run(tmp_path, known_bugs.TARGETS[target].bugs)
    return list(findings.bugs), len(findings.others)
