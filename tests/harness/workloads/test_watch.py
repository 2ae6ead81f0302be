"""The workloads `watch`, `scan` and `feed`, against examples/feed, etcd and NATS."""

import asyncio
import shutil

import pytest

from splitbrain import Event, System
from splitbrain.harness.definition.builder import select_workload
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.workloads.watch import Watch
from support import ROOT
from support.toys.quirky_system import call_json

FEED = ROOT / "examples/feed/feed.py"
slow = pytest.mark.slow


def run(tmp_path, options="", system=FEED):
    usual = "--env local --nodes 2 --nemesis none --time-limit 1 --rate 600 --seed 1 --recovery-timeout 5"
    return call_json(tmp_path, "run", "--system", system, *usual.split(), *options.split())


def vary(tmp_path, changes):
    """Return a copy of the example's adapter that ends with these statements."""
    shutil.copy(FEED.with_name("server.py"), tmp_path)
    (tmp_path / "feed.py").write_text(f"{FEED.read_text()}\nask = FeedClient.ask\n{changes}\n")
    return tmp_path / "feed.py"


def judge(results):
    violation = results["checks"]["linearizable"]["violation"]
    return violation["rule"] if violation else results["verdict"]


def find_run(tmp_path):
    return min(tmp_path.rglob("history.jsonl")).parent


@pytest.mark.integration
@pytest.mark.rotated
@pytest.mark.parametrize(
    "options",
    [
        "",
        *(
            pytest.param(options, marks=slow)
            for options in (
                *("--workload scan", "--workload feed", "--concurrency 1 --nodes 1", "--concurrency 2"),
                "--env sim --rate 40 --nodes 3 --nemesis partition:one:lasting --recovery-timeout 60",
                "--env sim --rate 40 --nodes 3 --nemesis explore:power --time-limit 6",
            )
        ),
    ],
)
def test_a_correct_feed_is_valid(tmp_path, options):
    assert judge(run(tmp_path, options)) == "valid"
    assert '"put-many"' in (find_run(tmp_path) / "history.jsonl").read_text()


@slow
@pytest.mark.rotated
@pytest.mark.parametrize("bug", SYSTEMS.find(str(FEED)).settings["bug"][1:])
def test_each_bug_is_found_under_its_own_name(tmp_path, bug):
    assert judge(run(tmp_path, f"--tuning bug={bug} --time-limit 3")) == bug.replace("-", " ")
    assert '<svg class="violation"' in (find_run(tmp_path) / "report.html").read_text()


SILENT = "FeedClient.ask = lambda self, *request: None if type(reply := ask(self, *request)) is int else reply"


@slow
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("changes", "bug", "expected"),
    [
        ("del FeedClient.put_many", "none", "valid"),
        (SILENT, "none", "valid"),
        (SILENT, "stalled-stream", "stalled stream"),
        ("Feed.redelivers = True", "repeated-event", "valid"),
        ("Feed.redelivers = Feed.session_scans = True", "lost-event", "lost event"),
        ("FeedClient.watch = lambda *_: {'events': []}", "none", "stalled stream"),
        ("FeedClient.watch = lambda *_: []", "none", "unknown"),
        ("FeedClient.watch = lambda *_: {'events': [[1, 'a', b'x']]}", "none", "unknown"),
        ("FeedClient.watch = lambda self, k, s, after: ask(self, 'watch', k, s, after + 0)", "none", "unknown"),
        ("FeedClient.delete = lambda *_: False", "none", "unknown"),
    ],
)
def test_the_verdict_follows_the_client_and_the_promises(tmp_path, changes, bug, expected):
    results = run(tmp_path, f"--tuning bug={bug} --time-limit 2", vary(tmp_path, changes))
    assert judge(results) == expected
    assert call_json(tmp_path, "check", find_run(tmp_path))["files"][0]["verdict"] == results["verdict"]


@slow
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("system", "workload"), [(system, workload) for system in ("etcd", "nats") for workload in ("watch", "scan")]
)
def test_the_databases_are_valid_without_faults(tmp_path, system, workload):
    if not shutil.which(SYSTEMS[system].program_name):
        pytest.skip(f"{system} is not installed")
    assert judge(run(tmp_path, f"--workload {workload} --nodes 3 --rate 200", system)) == "valid"


def test_a_stream_is_continued_only_on_the_client_and_the_key_that_opened_it():
    class Client:
        async def call(self, *request):
            return {"events": []}

    workload, first, second = Watch(), Client(), Client()

    def poll(client, key, after):
        event = Event(type="invoke", process=0, f="watch", key=key, value=[0, after])
        return asyncio.run(workload.carry_out(client, event)).type

    assert [poll(first, 0, None), poll(first, 0, 0), poll(first, 0, None)] == ["fail", "ok", "ok"]
    assert [poll(second, 0, None), poll(second, 0, 0), poll(second, 1, None)] == ["fail", "ok", "fail"]


@pytest.mark.parametrize(
    ("offered", "expected"),
    [("scan watch", "watch"), ("scan", "scan"), ("watch", "feed"), ("scan watch transact", "list-append")],
)
def test_a_client_process_gets_them_only_if_it_offers_nothing_older(offered, expected):
    assert select_workload(System, None, {"put", "delete", *offered.split()}) == expected
