"""Simulated programs see the faults of the network, of processes and of clocks as real ones do."""

import textwrap

import pytest

from splitbrain import simulate
from splitbrain.harness.agent.measurements import ClockShift
from splitbrain.harness.agent.network.shaping import Traffic
from splitbrain.harness.environments.base import ClockSetting
from splitbrain.harness.errors import UsageError
from support import ROOT
from support.programs.scripted import Simulated

pytestmark = pytest.mark.slow

STREAM = """
import socket, time
if socket.gethostname() == "n1":
    connection, _ = socket.create_server(("", 1)).accept()
    for line in connection.makefile(): print(line, end="")
    print("end")
else:
    time.sleep(0.2)
    connection = socket.create_connection(("n1", 1))
    try:
        for number in range(100): connection.sendall(b"%d\\n" % number); time.sleep(0.1)
    except OSError as error: print(type(error).__name__)
"""
ALL_LINES = [*map(str, range(100)), "end"]


def at_times(*steps, until_s=60):
    """Return a function that applies each action to the environment at its time."""

    async def steer(environment):
        for time_s, action in (*steps, (until_s, None)):
            await environment.sleep(time_s - environment.now_ns() / 1e9)
            if action is not None:
                await action(environment)

    return steer


def test_tcp_resends_after_a_partition_with_exponential_back_off(tmp_path):
    steer = at_times((1, lambda sim: sim.cut({"n1": frozenset({"n2"})})), (5, lambda sim: sim.heal()))
    lines = Simulated(tmp_path, STREAM, steer, nodes=2).timed_lines()
    assert [text for _, text in lines] == ALL_LINES
    assert min(time_s for time_s, _ in lines if time_s > 1) == pytest.approx(1 + 6.2, abs=0.11)  # 0.2 + ... + 3.2


def test_tcp_keeps_its_order_under_packet_faults(tmp_path):
    traffic = Traffic(delay_ms=300, jitter_ms=300, loss=0.3, duplicate=0.3)
    run = Simulated(tmp_path, STREAM, at_times((0.1, lambda sim: sim.shape({"n1": traffic}))), nodes=2)
    assert run.lines() == ALL_LINES
    counts = run.environment.network.queue_counts("n1")
    assert min(counts.dropped, counts.duplicated, counts.delayed) > 0


def test_udp_is_lost_in_a_partition(tmp_path):
    source = """
import socket, time
(sock := socket.socket(type=socket.SOCK_DGRAM)).bind(("", 1))
for number in range(5):
    time.sleep(1); sock.sendto(b"%d" % number, ("n1", 1)) if socket.gethostname() == "n2" else None
while socket.gethostname() == "n1": print(*sock.recvfrom(9))
"""
    steer = at_times((1.5, lambda sim: sim.cut({"n1": frozenset({"n2"})})), (4.5, lambda sim: sim.heal()))
    assert Simulated(tmp_path, source, steer, nodes=2).lines() == [f"b'{n}' ('192.0.2.2', 1)" for n in (0, 4)]


def test_a_paused_program_gets_its_data_later_and_a_killed_one_resets(tmp_path):
    steer = at_times(
        (1, lambda sim: sim.pause("n1")), (3, lambda sim: sim.resume("n1")), (4, lambda sim: sim.kill("n1"))
    )
    run = Simulated(tmp_path, STREAM, steer, nodes=2)
    assert run.lines() == ALL_LINES[:38]
    assert [time_s for time_s, _ in run.timed_lines() if 1 < time_s < 3] == []
    assert run.lines("n2") == ["BrokenPipeError"]
    assert run.exits["n1"] == []


def test_a_step_moves_the_wall_clock_and_a_rate_moves_both(tmp_path):
    source = """
import ctypes, time
for _ in range(3):
    wall, monotonic, c_wall = time.time(), time.monotonic(), ctypes.CDLL(None).time(None)
    time.sleep(10)
    print(round(time.time() - wall), round(time.monotonic() - monotonic), ctypes.CDLL(None).time(None) - c_wall)
"""

    async def steer(environment):
        await environment.sleep(5)
        await environment.set_clock("n1", ClockSetting(offset_ms=100_000))
        before = (await environment.observe("n1")).get(ClockShift)
        await environment.sleep(5.1)
        after = (await environment.observe("n1")).get(ClockShift)
        await environment.set_clock("n1", ClockSetting(offset_ms=100_000, rate=2))
        await environment.sleep(30)
        return before.off_ns, after.off_ns

    run = Simulated(tmp_path, source, steer)
    assert [(round(time_s), text) for time_s, text in run.timed_lines()] == [
        (10, "110 10 110"),
        (15, "10 10 10"),
        (20, "10 10 10"),
    ]
    assert run.result == (None, 100 * 10**9)  # a clock that nobody has read is no evidence


def test_no_message_arrives_before_it_was_sent(tmp_path):
    source = """
import socket, time
(sock := socket.socket(type=socket.SOCK_DGRAM)).bind(("", 1))
if socket.gethostname() == "n1": print(int(sock.recv(99)) < time.time_ns())
else: time.sleep(1); sock.sendto(b"%d" % max(time.time_ns() for _ in range(900)), ("n1", 1))
"""
    assert Simulated(tmp_path, source, nodes=2).lines() == ["True"]


def test_exits_are_recorded_with_their_signal_and_last_line(tmp_path):
    (crash,) = Simulated(tmp_path, "import ctypes\nprint('last')\nctypes.string_at(0)").exits["n1"]
    (error,) = Simulated(tmp_path, "raise KeyError(1)").exits["n1"]
    assert (crash.code, crash.signal, crash.words) == (139, "SIGSEGV", "last")
    assert (error.code, error.signal, error.words) == (1, None, "KeyError: 1")


def test_a_graceful_stop_runs_the_handler_and_flushes_files(tmp_path):
    source = """
import signal, sys
file = open("out.json", "w"); file.write("buffered")
signal.signal(signal.SIGTERM, lambda *_: sys.exit()); signal.pause()
"""
    run = Simulated(tmp_path, source, at_times((1, lambda sim: sim.stop("n1")), until_s=2))
    assert (tmp_path / "n1" / "out.json").read_text() == "buffered"
    assert run.exits["n1"] == []


def test_roles_share_a_host_and_setup_commands_may_be_in_any_language(tmp_path):
    server = "import socket; socket.create_server(('127.0.0.1', 1)).accept()[0].send(open('a').read().encode())"
    client = "import socket, time; time.sleep(1); print(socket.create_connection(('localhost', 1)).recv(9).decode())"
    setup = [["sh", "-c", "printf shell >a"], ["PYTHON", "-c", "open('a', 'a').write(' py')"]]
    roles = {"server": ["PYTHON", "-c", server], "client": ["PYTHON", "-c", client]}
    run = Simulated(tmp_path, steer=at_times(until_s=2), setup=setup, roles=roles)
    assert run.lines() == ["shell py"]
    assert [ending.role for ending in run.exits["n1"]] == ["server", "client"]


def test_raft_as_a_program_survives_every_fault_with_evidence():
    system = str(ROOT / "tests" / "support" / "programs" / "raft_as_program.py")
    results = simulate(seed=1, system=system, nodes=3, nemesis="all", time_limit=15, interval=2, rate=10).results
    assert results.verdict == "valid", results.reason
    assert {row.fault for row in results.faults if row.proved} >= {"partition", "packets", "kill", "clock", "disk"}
    assert {"disk:full", "disk:corrupt", "memory"} <= results.skipped.keys()


def test_the_traces_of_nodes_whose_clocks_have_drifted_raise_no_false_alarm(tmp_path):
    (tmp_path / "traced.py").write_text(
        "from support.programs import raft_as_program\n"
        "class Traced(raft_as_program.RaftAsProgram): has_raft_traces = True"
    )
    options = {"seed": 1, "system": str(tmp_path / "traced.py"), "nodes": 3, "time_limit": 3, "interval": 1, "rate": 20}
    invariants = simulate(nemesis="clock:leader:rate=0.5", **options).results.checks["invariants"]
    assert invariants.verdict == "valid"
    assert "share no clock" in invariants.detail


CUSTOM = f"""
import sys
sys.path.append({str(ROOT / "examples" / "job_queue")!r})
import job_queue, splitbrain

class Drain(splitbrain.Fault):
    def start(self, node, nodes):
        job_queue.JobClient(f"{{node.address}}:{{node.port}}").enqueue("other", 5)
        return self.system.client(node, nodes).dequeue("other")

class Shell(splitbrain.Fault):
    def start(self, node, nodes):
        return node.run("true")

class LogIsEmpty(splitbrain.Check):
    def check(self, history, logs, nodes):
        return f"{{len(history)}} operations left a log" if open(f"{{nodes[0].data}}/log").read() else None

class Custom(job_queue.JobQueue):
    faults, checks = [Drain, Shell], [LogIsEmpty]
"""


def test_custom_faults_and_checks_run_unless_they_need_a_process(tmp_path):
    (tmp_path / "custom.py").write_text(textwrap.dedent(CUSTOM))
    options = {"seed": 1, "system": f"{tmp_path / 'custom.py'}", "nodes": 1, "time_limit": 2, "interval": 1, "rate": 5}
    results = simulate(nemesis="drain", **options).results
    assert results.faults[0].evidence == {"returned": {"n1": 5}}
    assert results.checks["log-is-empty"].reason.endswith("operations left a log")
    with pytest.raises(
        UsageError, match=r"the custom fault shell cannot be simulated: .*custom.py:13\); use --env local"
    ):
        simulate(nemesis="shell", **options)


def test_a_server_does_not_accept_a_connection_whose_handshake_cannot_finish(tmp_path):
    deaf_client = (0, lambda environment: environment.cut({"n2": frozenset({"n1"})}))
    source = STREAM.replace("    for line in", "    print('accepted')\n    for line in")
    run = Simulated(tmp_path, source, at_times(deaf_client, (2, lambda environment: environment.cut({}))), nodes=2)
    time_s, text = run.timed_lines()[0]
    assert (round(time_s), text) == (3, "accepted")
