"""The agent as a program: one reply for each request, and processes that outlive it."""

from __future__ import annotations

import base64
import json
import os
import resource
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from splitbrain.harness.agent.background import has_spare_memory
from splitbrain.harness.agent.measurements import DiskCounts
from splitbrain.harness.agent.network.chains import FilterError, Filters
from splitbrain.harness.agent.network.probes import Probe
from splitbrain.harness.agent.network.rules import drop_rules
from splitbrain.harness.agent.processes.pid_file import Process
from splitbrain.harness.agent.processes.procfs import read_process_state
from support.processes.waiting import eventually

DEADLINE_S = 20.0


class Line:
    """An agent on this machine, with its stdin and stdout."""

    def __init__(self, directory: Path) -> None:
        command = [
            sys.executable,
            "-P",
            "-m",
            "splitbrain.harness.agent",
            "--directory",
            str(directory),
            "--prefix",
            "SB-test-n1",
        ]
        command += ["--address", "127.0.0.1", "--port", "1", "--probe-port", "0", "--queue-number", "7999"]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)

    def say(self, line: str) -> dict[str, Any]:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()
        reply: dict[str, Any] = json.loads(self.process.stdout.readline())
        return reply

    def ask(self, verb: str, **arguments: object) -> dict[str, Any]:
        reply = self.say(json.dumps({"id": 7, "verb": verb, **arguments}))
        assert reply.pop("id") == 7
        return reply


@contextmanager
def agent(directory: Path) -> Iterator[Line]:
    line = Line(directory)
    with line.process:
        try:
            yield line
        finally:
            line.process.kill()


@pytest.mark.integration
def test_a_repeated_request_does_not_start_a_command_again(tmp_path: Path) -> None:
    request = {"name": "a", "command": ["sh", "-c", "echo once >>count"], "variables": {}, "stdin": "", "timeout_s": 9}
    for _ in range(2):
        with agent(tmp_path) as line:
            assert line.ask("start_command", **request) == {"ok": None}
            assert eventually("it ends", lambda: line.ask("command_result", name="a")["ok"], DEADLINE_S) == [0, "", ""]
    assert (tmp_path / "count").read_text() == "once\n"


def free_bytes(line: Line) -> object:
    return DiskCounts(*line.ask("observe")["ok"]["measured"]["DiskCounts"]).free_bytes


@pytest.mark.local
def test_a_disk_of_the_nodes_own_is_filled_completely_and_freed_again(tmp_path: Path) -> None:
    data = tmp_path / "data"
    data.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "test", str(data)], check=True, timeout=DEADLINE_S)
    try:
        with agent(tmp_path) as line:
            assert free_bytes(line) == 2 << 20
            (data / "log").write_bytes(b"before")
            for _ in range(2):  # every verb may be repeated
                assert line.ask("fill", full=True) == {"ok": None}
            assert free_bytes(line) == 0
            with pytest.raises(OSError, match="No space left"):
                (data / "more").write_bytes(b"during")
            for _ in range(2):
                assert line.ask("fill", full=False) == {"ok": None}
            (data / "more").write_bytes(b"after")
            assert (data / "log").read_bytes() == b"before"
            assert {path.name for path in data.iterdir()} == {"log", "more"}
    finally:
        subprocess.run(["umount", str(data)], check=True, timeout=DEADLINE_S)


@pytest.mark.local  # `observe` reads the packet filters
def test_the_disk_of_the_machine_is_never_filled(tmp_path: Path) -> None:
    with agent(tmp_path) as line:
        assert line.ask("fill", full=False) == {"ok": None}
        assert "is not a disk of its own" in line.ask("fill", full=True)["error"]
        assert free_bytes(line) is None
        assert list((tmp_path / "data").iterdir()) == []


@pytest.mark.parametrize("verb", ["conquer", "answer", "_start_background", "__init__", "_node"])
def test_an_unknown_verb_is_refused(tmp_path: Path, verb: str) -> None:
    with agent(tmp_path) as line:
        assert line.ask(verb) == {"error": f"unknown verb {verb}"}
        assert line.ask("kill", request="1") == {"ok": None}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("verb", "arguments", "words"),
    [
        ("terminate", {"surprise": 1}, "surprise"),
        ("start", {}, "command"),
        ("start", {"command": ["/no/such/program"], "variables": {}}, "/no/such/program"),
        ("read", {"name": "absent", "offset": 0}, "absent"),
        ("shape", {"kind": "x", "sources": [], "traffic": {"loss": 7}, "seed": 0}, "must be a fraction"),
        ("shape", {"kind": "x", "sources": [], "traffic": {"colour": 7}, "seed": 0}, "colour"),
    ],
)
def test_an_invalid_request_is_answered_with_one_line(
    tmp_path: Path, verb: str, arguments: dict[str, object], words: str
) -> None:
    with agent(tmp_path) as line:
        reply = line.ask(verb, **arguments)
        assert words in reply["error"]
        assert "\n" not in reply["error"]
        assert line.ask("kill", request="1") == {"ok": None}


@pytest.mark.integration
def test_the_agent_exits_at_the_end_of_its_input(tmp_path: Path) -> None:
    with agent(tmp_path) as line:
        line.ask("kill", request="1")
        _, said = line.process.communicate(timeout=DEADLINE_S)
    assert (line.process.returncode, said) == (0, "")


def test_an_agent_that_gets_no_json_exits_with_an_error(tmp_path: Path) -> None:
    """The harness then finds the channel closed, and starts another agent."""
    with agent(tmp_path) as line:
        out, said = line.process.communicate("this is not JSON\n", timeout=DEADLINE_S)
    assert out == ""
    assert "JSONDecodeError" in said
    assert line.process.returncode == 1


@pytest.mark.integration
def test_a_node_survives_its_agent_and_is_found_by_the_next(tmp_path: Path) -> None:
    with agent(tmp_path) as line:
        assert line.ask("start", command=["sleep", "60"], variables={}) == {"ok": None}
        pid = line.ask("pause")["ok"]
    with agent(tmp_path) as line:
        seen = read_process_state(pid)
        assert seen is not None
        assert seen.code == "T"
        assert line.ask("resume") == {"ok": pid}
        assert line.ask("start", command=["sleep", "60"], variables={}) == {"ok": None}
        assert line.ask("kill", request="1") == {"ok": pid}


@pytest.mark.integration
def test_a_kill_whose_reply_was_lost_is_told_from_a_second_one(tmp_path: Path) -> None:
    with agent(tmp_path) as line:
        line.ask("start", command=["sleep", "60"], variables={})
        killed = line.ask("kill", request="first")
        assert killed["ok"] is not None
    with agent(tmp_path) as line:
        assert line.ask("kill", request="first") == killed
        assert line.ask("kill", request="second") == {"ok": None}


@pytest.mark.integration
def test_last_words_are_available_also_after_a_node_has_exited(tmp_path: Path) -> None:
    with agent(tmp_path) as line:
        assert line.ask("last_words") == {"ok": None}
        line.ask("start", command=["sh", "-c", "echo first; echo 'the port is taken'; exec sleep 60"], variables={})
        eventually("it has spoken", lambda: line.ask("last_words") == {"ok": "the port is taken"}, DEADLINE_S)
        line.ask("kill", request="1")
        assert line.ask("last_words") == {"ok": "the port is taken"}


@pytest.mark.integration
def test_a_slow_node_runs_normally_after_it_is_lifted(tmp_path: Path) -> None:
    with agent(tmp_path) as line:
        line.ask("start", command=[sys.executable, "-c", "while True: pass"], variables={})
        node = Process(tmp_path / "node.pid")
        line.ask("slow", share=0.6)
        states = set[str]()

        def both() -> bool:
            seen = node.state()
            states.update(seen.code if seen else "")
            return {"T", "R"} <= states

        eventually("it is seen to run and to stand still", both, DEADLINE_S)
        assert line.ask("slow", share=0) == {"ok": None}
        seen = node.state()
        assert seen is not None
        assert seen.code in "SRD"
        assert Process(tmp_path / "slow.pid").state() is None
        line.ask("kill", request="1")


@pytest.mark.integration
def test_memory_is_taken_until_it_is_released(tmp_path: Path) -> None:
    def resident_megabytes() -> int:
        seen = Process(tmp_path / "memory.pid").state()
        assert seen is not None
        pages = int(Path(f"/proc/{seen.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") >> 20

    with agent(tmp_path) as line:
        line.ask("memory", megabytes=32)
        eventually("the memory is taken", lambda: resident_megabytes() >= 32, DEADLINE_S)
        taker = Process(tmp_path / "memory.pid").state()
        assert Path(f"/proc/{taker.pid}/oom_score_adj").read_text() == "1000\n", "the kernel ends it first"
        line.ask("memory", megabytes=0)
        assert Process(tmp_path / "memory.pid").state() is None


def test_a_tenth_of_the_memory_is_left_to_others() -> None:
    meminfo = "MemTotal:  1000 kB\nMemFree:  5 kB\nMemAvailable:  {} kB\nHugePages_Total:  0\n"
    assert [has_spare_memory(meminfo.format(available)) for available in (101, 100)] == [True, False]


@pytest.mark.integration
def test_files_are_replaced_atomically_and_read_in_chunks(tmp_path: Path) -> None:
    text = "".join(map(str, range(400_000)))
    with agent(tmp_path) as line:
        assert line.ask("write", name="new/it.json", text=text) == {"ok": None}
        pieces, offset = [], 0
        while offset is not None:
            piece = line.ask("read", name="new/it.json", offset=offset)["ok"]
            pieces.append(base64.b64decode(piece["data"]))
            offset = piece["next"]
    assert len(pieces) == 3
    assert b"".join(pieces).decode() == text
    assert {path.name for path in (tmp_path / "new").iterdir()} == {"it.json"}


# -- probes


@contextmanager
def probes() -> Iterator[tuple[Probe, Probe, tuple[str, int]]]:
    """Return two probes, and the address of the second."""
    with closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as finder:
        finder.bind(("127.0.0.2", 0))
        target = finder.getsockname()
    yield Probe("127.0.0.1", 0), Probe("127.0.0.2", target[1]), target


def test_a_token_is_heard_with_the_address_of_its_sender() -> None:
    with probes() as (one, other, target):
        one.send("a", [target])
        eventually("the token is heard", lambda: other.senders("a") == ["127.0.0.1"], DEADLINE_S)
        assert other.senders("b") == []
        assert one.senders("a") == []


def test_old_tokens_are_forgotten() -> None:
    with probes() as (one, other, target):
        for number in range(200):
            one.send(str(number), [target])
            eventually(f"{number} is heard", partial(other.senders, str(number)), DEADLINE_S)
        assert other.senders("0") == []
        assert other.senders("199") == ["127.0.0.1"]


def test_probes_to_unreachable_addresses_are_ignored() -> None:
    with probes() as (one, _, target):
        one.send("a", [("192.0.2.1", 9), ("255.255.255.255", 9), ("127.0.0.3", target[1])])
        assert one.senders("a") == []


# -- filters


def rules() -> list[str]:
    done = subprocess.run(["iptables", "-w", "-S"], check=True, capture_output=True, text=True, timeout=DEADLINE_S)
    return done.stdout.splitlines()


PROBE_PORT = 5002


@pytest.fixture
def filters() -> Iterator[Filters]:
    made = Filters("SB-test-n1", probe_port=PROBE_PORT)
    yield made
    for kind in made.caught():
        made.remove(kind)


@pytest.mark.local
def test_a_chain_comes_first_counts_packets_and_is_removed_completely(filters: Filters) -> None:
    before = rules()
    neighbour = Filters("SB-test-n10")
    filters.install("partition", drop_rules(filters.chain("partition"), ["127.0.0.9"], PROBE_PORT))
    neighbour.install("partition", [])
    assert filters.caught() == {"partition": 0}
    with closing(socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sender:
        sender.bind(("127.0.0.9", 0))
        for port in range(5000, 5003):
            sender.sendto(b"?", ("127.0.0.8", port))
    assert filters.caught() == {"partition": 2}
    assert filters.counts().probes == 1, "which are counted apart"
    assert neighbour.caught() == {"partition": 0}, "another node's is none of ours"
    filters.install("partition", drop_rules(filters.chain("partition"), ["127.0.0.7"], PROBE_PORT))
    assert filters.caught() == {"partition": 0}, "other rules begin anew"
    assert sum("-j SB-test-n1-partition" in line for line in rules()) == 1
    assert filters.remove("partition")
    assert not filters.remove("partition"), "it was not there"
    assert neighbour.remove("partition")
    assert rules() == before


@pytest.mark.local
def test_each_kind_has_its_own_chain(filters: Filters) -> None:
    for kind in ("partition", "clients"):
        filters.install(kind, [])
    assert filters.caught() == {"partition": 0, "clients": 0}
    filters.remove("partition")
    assert filters.caught() == {"clients": 0}


@pytest.mark.local
def test_rejected_rules_are_one_line_and_change_nothing(filters: Filters) -> None:
    before = rules()
    with pytest.raises(FilterError, match=r"^iptables-restore: .*NO_SUCH_TARGET"):
        filters.install("partition", ["-A SB-test-n1-partition -s 127.0.0.1 -j NO_SUCH_TARGET"])
    assert not filters.supports_rules(["-A SB-test-n1-try -s nobody -j DROP"])
    assert filters.supports_rules(["-A SB-test-n1-try -s 127.0.0.1 -j DROP"])
    assert rules() == before


@pytest.mark.local
@pytest.mark.parametrize(("ahead_s", "waits"), [(0.3, True), (-5, False), (3600, False)])
def test_a_filter_waits_for_its_moment_unless_that_has_passed_or_is_far_ahead(
    filters: Filters, monkeypatch: pytest.MonkeyPatch, ahead_s: float, waits: bool
) -> None:
    slept: list[float] = []
    monkeypatch.setattr("splitbrain.harness.agent.network.chains.time.sleep", slept.append)
    now_ns = time.time_ns()
    monkeypatch.setattr("splitbrain.harness.agent.network.chains.time.time_ns", lambda: now_ns)
    filters.install("partition", [], at_ns=now_ns + int(ahead_s * 1e9))
    # Sleeps of a few milliseconds are subprocess waiting for its child.
    assert [seconds for seconds in slept if seconds > 0.1] == [ahead_s] * waits


def test_missing_iptables_is_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(FilterError, match="cannot run iptables-save: No such file"):
        Filters("SB-test-n1").caught()


@pytest.mark.integration
def test_a_hanging_iptables_is_killed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    program = tmp_path / "iptables-save"
    program.write_text(f"#!{sys.executable}\nimport signal\nsignal.pause()\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr("splitbrain.harness.agent.network.chains._DEADLINE_S", 0.2)
    with pytest.raises(FilterError, match="iptables-save did not finish within 0 s"):
        Filters("SB-test-n1").caught()


@pytest.mark.local  # `end` removes the packet filters
def test_the_verb_end_kills_every_process(tmp_path: Path) -> None:
    with agent(tmp_path) as line:
        line.ask("start", command=["sleep", "60"], variables={})
        line.ask("memory", megabytes=1)
        pids = [seen.pid for name in ("node", "memory") if (seen := Process(tmp_path / f"{name}.pid").state())]
        assert len(pids) == 2
        assert line.ask("end") == {"ok": None}
        eventually("all have ended", lambda: not living(pids), DEADLINE_S)


def living(groups: Sequence[int]) -> list[int]:
    """Return the processes in the groups, without those that have ended and wait for init to reap them."""
    found = [state for path in Path("/proc").glob("[0-9]*") if (state := read_process_state(int(path.name)))]
    return [state.pid for state in found if state.group in groups and state.code not in "ZX"]


@pytest.mark.integration
def test_a_node_may_reserve_more_memory_than_the_run_of_a_campaign(tmp_path: Path) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_AS)
    resource.setrlimit(resource.RLIMIT_AS, (8 << 30, hard))
    try:
        with agent(tmp_path) as line:
            line.ask("start", command=["sh", "-c", "ulimit -v; exec sleep 60"], variables={})
            unlimited = "unlimited" if hard == resource.RLIM_INFINITY else str(hard >> 10)
            eventually("it has no limit of its own", lambda: line.ask("last_words") == {"ok": unlimited}, DEADLINE_S)
            line.ask("kill", request="1")
    finally:
        resource.setrlimit(resource.RLIMIT_AS, (soft, hard))
