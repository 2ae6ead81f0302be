"""The seed determines everything that a simulated program can observe."""

import json
import os
import subprocess
import sys
import textwrap

import pytest

from splitbrain import simulate
from splitbrain.harness.environments.sim.programs import environment as program_environment
from splitbrain.harness.environments.sim.programs.channel import Channel
from splitbrain.harness.environments.sim.programs.fork_server import close_idle_servers
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from support import ROOT
from support.programs.scripted import Simulated

pytestmark = pytest.mark.slow

OBSERVER = """
import ctypes, datetime, os, pathlib, random, secrets, socket, sqlite3, ssl, tempfile, threading, time, uuid
class Thing:
    def __init__(self, number): self.number, self.cycle = number, self
    def __del__(self): collected.append(self.number)
collected, order, lock = [], [], threading.Lock()
for number in range(100): Thing(number)
def race(number):
    for _ in range(20):
        with lock: order.append(number)
threads = [threading.Thread(target=race, args=[number]) for number in range(4)]
for thread in threads: thread.start()
for thread in threads: thread.join()
until = time.time() + 0.5
while time.time() < until: pass
for _ in range(200): time.sleep(0.01)
open("file", "w").close()
query = lambda text: sqlite3.connect(":memory:").execute(text).fetchone()
for name, value in dict(
    objects=[thing.number for thing in {Thing(number) for number in range(20)}], strings=list(set("abcdefgh")),
    collected=len(collected), threads=order, now=datetime.datetime.now(), pid=os.getpid(), uuid1=uuid.uuid1(),
    uuid4=uuid.uuid4(), random=random.random(), new_random=random.Random().random(), secret=secrets.token_hex(),
    openssl=ssl.RAND_bytes(8), device=open("/dev/urandom", "rb").read(8), sqlite_random=query("select random()"),
    sqlite_now=query("select julianday('now')"), c_time=ctypes.CDLL(None).time(None), times=os.stat("file")[7:],
    mtime=os.path.getmtime("file"), cwd=os.getcwd(), path=pathlib.Path(__file__).resolve(), names=os.listdir(),
    temporary=tempfile.mkdtemp(), host=socket.gethostname(), cpu=os.times(),
).items(): print(name, value)
"""


def observe(directory, seed):
    run = Simulated(directory, OBSERVER, seed=seed)
    assert [ending.code for ending in run.exits["n1"]] == [0], run.lines()
    return dict(line.split(" ", 1) for line in run.lines())


def test_all_that_a_program_observes_repeats_and_depends_on_the_seed(tmp_path, monkeypatch):
    first = observe(tmp_path, seed=1)
    other = observe(tmp_path, seed=2)
    assert observe(tmp_path, seed=1) == first
    close_idle_servers()
    monkeypatch.setenv("UNRELATED", "x" * 5000)
    assert observe(tmp_path, seed=1) == first
    random = ("threads", "uuid4", "random", "new_random", "secret", "openssl", "device", "sqlite_random")
    assert [name for name in random if first[name] == other[name]] == []
    assert first["collected"] == "100"
    assert first["now"].startswith("2025-01-01 00:00:02.5")


def test_objects_of_any_size_have_the_same_addresses_in_the_first_and_in_later_processes(tmp_path):
    source = "for size in range(0, 1200, 16): print(size, hash(tuple(map(id, [bytes(size) for _ in range(300)]))))"
    close_idle_servers()
    first, *later = [Simulated(tmp_path, source).lines() for _ in range(4)]
    assert later == [first] * 3


def test_a_run_gives_the_caller_its_cpus_back(tmp_path):
    before = os.sched_getaffinity(0)

    async def steer(environment):
        await environment.sleep(1)
        return os.sched_getaffinity(0)

    assert len(Simulated(tmp_path, "import time\nwhile True: time.sleep(0.02)", steer).result) == 1
    assert os.sched_getaffinity(0) == before


TALKER = """
import asyncio, logging, random, socket, threading, time
logging.basicConfig(level=logging.INFO)
def talk(number):
    sender = socket.socket(type=socket.SOCK_DGRAM)
    for _ in range(10):
        with lock:
            NOTE
            sender.sendto(f"{number} {time.time()}".encode(), ("n2", 1))
async def pick(number):
    NOTE
    return number
async def main():
    done, _ = await asyncio.wait([asyncio.create_task(pick(number)) for number in range(20)])
    results = [task.result() for task in done] + [await next for next in asyncio.as_completed(map(pick, range(20)))]
    socket.socket(type=socket.SOCK_DGRAM).sendto(bytes(results), ("n2", 1))
lock = threading.Lock()
for number in range(3): threading.Thread(target=talk, args=[number]).start()
asyncio.run(main())
"""


def test_printing_and_logging_do_not_change_a_run(tmp_path):
    notes = ("pass", "print('note', [number] * 50)", "logging.info('note %s', number)")
    runs = [Simulated(tmp_path / str(index), TALKER.replace("NOTE", note), nodes=2) for index, note in enumerate(notes)]
    assert [len(run.lines()) for run in runs] == [0, 70, 70]
    assert len({run.digest for run in runs}) == 1
    assert Simulated(tmp_path, TALKER.replace("NOTE", "pass"), nodes=2, seed=2).digest != runs[0].digest


def test_lines_are_dated_with_virtual_time(tmp_path):
    run = Simulated(
        tmp_path, "import time\ntime.sleep(100)\nprint('a', end='')\ntime.sleep(200)\nprint('b')\nprint('c', end='')"
    )
    assert [(round(time_s), text) for time_s, text in run.timed_lines()] == [(300, "ab"), (300, "c")]


def test_an_import_that_depends_on_the_node_is_not_shared(tmp_path):
    (packages := tmp_path / "site-packages").mkdir()
    values = {
        "variable": "os.environ.get('NAME')",
        "argument": "sys.argv[0]",
        "file": "os.path.exists('node.py')",
        "host": "socket.gethostname()",
        "number": "random.random()",
        "generator": "random.Random().random()",
    }
    for name, value in values.items():
        (packages / f"uses_{name}.py").write_text(f"import os, random, socket, sys\nvalue = {value}")
    source = "".join(f"import uses_{name}\nprint(uses_{name}.value)\n" for name in values)
    run = Simulated(tmp_path, source, nodes=2, variables={"PYTHONPATH": str(packages), "NAME": "set"})
    assert run.lines("n2")[:4] == ["set", "node.py", "True", "n2"]
    assert len({*run.lines("n1")[4:], *run.lines("n2")[4:]}) == 4


OPTIONS = {
    "system": str(ROOT / "examples" / "pysyncobj" / "pysyncobj_register.py"),
    **{"nodes": 3, "nemesis": "kill,partition", "interval": 1, "time_limit": 3, "rate": 10, "seed": 5},
}


def test_another_process_gives_the_same_digest(tmp_path):
    program = f"import splitbrain; print(splitbrain.simulate(**{OPTIONS!r}).results.digest)"
    variables = {**os.environ, "PYTHONHASHSEED": "7"}
    other = subprocess.check_output(
        [sys.executable, "-c", program], cwd=tmp_path, env=variables, text=True, timeout=300
    )
    results = simulate(**OPTIONS).results
    assert results.operations["ok"] > 0
    assert results.digest == other.strip()
    assert results.versions["pysyncobj"] == "0.3.17"


def test_a_server_that_forks_for_its_snapshots_is_valid_without_faults():
    simulate(**{**OPTIONS, "nemesis": "none", "tuning": "entries=3", "rate": 30}).assert_valid()


def test_a_failure_says_whether_it_repeats(tmp_path):
    adapter = f"""
        import pathlib, socket, splitbrain
        SERVER = '''
        import socket, sys
        log = open(sys.argv[1], "a+"); log.write("x"); log.flush()
        for connection, _ in iter(socket.create_server(("", 7000)).accept, None):
            connection.sendall(str(1000 + log.tell()).encode()); connection.close()
        '''
        class Wrong(splitbrain.System):
            settings = {{"state": ["inside", "outside"]}}
            def command(self, node, nodes):
                path = "log" if self.tuning["state"] == "inside" else {str(tmp_path / "log")!r}
                return [node.python, "-c", SERVER, path]
            def client(self, node, nodes):
                return Client(node)
        class Client:
            def __init__(self, node): self.address = node.address, node.port
            def read(self, key): return int(socket.create_connection(self.address).recv(9))
            write = lambda self, key, value: None
    """
    (tmp_path / "wrong.py").write_text(textwrap.dedent(adapter))
    options = {"system": str(tmp_path / "wrong.py"), "nodes": 1, "nemesis": "none", "time_limit": 1, "rate": 10}
    inside, outside = (
        run_case(define_case(seed=1, tuning=f"state={state}", **options), tmp_path) for state in ("inside", "outside")
    )
    assert (inside.verdict, inside.results.is_repeatable) == ("invalid", True)
    assert (outside.verdict, outside.results.is_repeatable) == ("invalid", False)
    assert "unrepeatable" not in inside.reason
    assert outside.reason.endswith(f"had another digest, and a node keeps state in {tmp_path / 'log'}")
    assert json.loads(inside.artefact.read_text())["versions"]["python"] == sys.version.split()[0]


def test_an_interrupt_at_any_wait_does_not_affect_the_next_run(tmp_path, monkeypatch):
    source, receive, remaining = "import os, random; print(random.random(), os.urandom(4))", Channel.receive, [0]

    def receive_or_interrupt(*arguments):
        remaining[0] -= 1
        if not remaining[0]:
            raise KeyboardInterrupt
        return receive(*arguments)

    expected = Simulated(tmp_path, source).lines()
    monkeypatch.setattr(Channel, "receive", receive_or_interrupt)
    Simulated(tmp_path, source)
    waits = -remaining[0]
    for count in (1, 2, waits - 4, waits - 3, waits - 1):  # forks, starts and kills
        remaining[0] = count
        with pytest.raises(KeyboardInterrupt):
            Simulated(tmp_path, source)
        assert Simulated(tmp_path, source).lines() == expected


def test_looking_at_a_file_outside_the_nodes_does_not_change_its_time(tmp_path, monkeypatch):
    monkeypatch.setattr(program_environment, "MEMORY_DIRECTORY", str(tmp_path))
    (own := tmp_path / "own").touch()
    before_ns = own.stat().st_mtime_ns
    assert Simulated(tmp_path / "run", f"import os; print(os.path.exists('{own}'))").lines() == ["True"]
    assert own.stat().st_mtime_ns == before_ns
