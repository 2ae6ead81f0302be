"""Whatever the simulator cannot repeat ends the run with one line that names the place."""

import re
import socket
import sys

import pytest

from splitbrain.harness.environments.sim.programs import channel, support
from splitbrain.harness.errors import UsageError
from support.programs.scripted import Simulated

LIBC = "import ctypes, socket; libc = ctypes.CDLL(None)\n"

ESCAPES = {
    "subprocess": ("import subprocess\nsubprocess.run(['true'])", "it starts another program"),
    "shell": ("import os\nos.system('true')", "it starts another program"),
    "multiprocessing": (
        "import multiprocessing, time\nmultiprocessing.Process(target=time.sleep, args=[1]).start()",
        "a forked process waits for something",
    ),
    "edge-triggered epoll": (
        "import select, socket\nselect.epoll().register(socket.socket(), select.EPOLLET)",
        "it uses edge-triggered epoll",
    ),
    "named Unix socket": ("import socket\nsocket.socket(socket.AF_UNIX).bind('s')", "it uses a named Unix socket"),
    "blocking TLS": (
        "import socket, ssl\nssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).wrap_socket(socket.socket())",
        "it uses TLS on a blocking socket",
    ),
    "alarm": ("import signal\nsignal.alarm(1)", "it sets a timer that sends a signal"),
    "uvloop": ("import sys\nimport uvloop", "it needs uvloop, whose event loop is written in C"),
    "C socket": (f"{LIBC}libc.socket(2, 1, 0)", "C code opens a socket"),
    "C write to a socket": (
        f"{LIBC}one, other = socket.socketpair(); libc.write(one.fileno(), b'x', 1)",
        "C code uses a simulated socket",
    ),
    "C thread": (
        f"{LIBC}libc.pthread_create(ctypes.byref(ctypes.c_long()), None, libc.getpid, None)",
        "C code starts a thread",
    ),
    "C program": (f"{LIBC}libc.system(b'true')", "C code starts another program"),
    "C sleep": (f"{LIBC}libc.sleep(1)", "C code sleeps on the real clock"),
    "C pause": (f"{LIBC}libc.pause()", "C code waits for an event"),
    "C event loop": (f"{LIBC}libc.epoll_create1(0)", "C code has an event loop of its own"),
}


def refuse(directory, source, **options):
    with pytest.raises(UsageError) as refusal:
        Simulated(directory, source, **options)
    return str(refusal.value)


@pytest.mark.slow
def test_each_escape_is_refused_with_its_place(tmp_path):
    expected = {
        name: f"--env sim: n1 cannot be simulated: {reason} (node.py:2); use --env local"
        for name, (_, reason) in ESCAPES.items()
    }
    assert {name: refuse(tmp_path, source) for name, (source, _) in ESCAPES.items()} == expected


@pytest.mark.slow
def test_a_program_cannot_catch_a_refusal(tmp_path):
    source = "import os\ntry:\n    os.system('true')\nexcept BaseException:\n    print('went on')"
    assert "(node.py:3)" in refuse(tmp_path, source)


@pytest.mark.slow
def test_a_busy_loop_and_a_blocked_read_are_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(channel, "BUSY_LIMIT_S", 0.2)
    busy = "import threading; done = []; threading.Timer(1, done.append, [1]).start()\nwhile not done: len(done)"
    assert re.search(r"a thread has computed for 0.2 s .* \(node.py:2\)", refuse(tmp_path, busy))
    blocked = "import os\nopen(os.pipe()[0]).read()"
    assert re.search(r"a thread waits in C code.* \(node.py:2\)", refuse(tmp_path, blocked))


@pytest.mark.slow
def test_no_address_leads_to_a_real_socket(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        source = f"import socket\nprint(socket.socket().connect_ex({listener.getsockname()}))"
        assert Simulated(tmp_path, source).lines() == ["111"]  # ECONNREFUSED
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


@pytest.mark.slow
def test_nodes_that_share_a_file_are_refused(tmp_path):
    reason = refuse(tmp_path, f"open({str(tmp_path / 'state')!r}, 'a+')", nodes=2)
    assert re.search(r"it shares \S+/state with n., instead of keeping it under node.directory \(node.py:1\)", reason)


@pytest.mark.slow
def test_a_command_in_another_language_is_refused(tmp_path):
    expected = "--env sim: n1 cannot be simulated: `sleep 5` is not a Python program; use --env local"
    assert refuse(tmp_path, "", command=["sleep", "5"]) == expected


@pytest.mark.slow
def test_an_unsupported_interpreter_is_refused(tmp_path):
    (python := tmp_path / "python3.9").write_text("#!/bin/sh\necho cpython 3 9\n")
    python.chmod(0o755)
    assert "needs CPython 3.11 to 3.13, and not Python 3.9" in refuse(tmp_path, "", command=[str(python), "node.py"])


@pytest.mark.parametrize(
    ("machine", "release", "reason"),
    [
        ("aarch64", "6.8.0", "simulating a program needs x86-64, and this machine is aarch64"),
        ("x86_64", "5.10.0-9", "simulating a program needs Linux 5.14 or later, and this is 5.10.0-9"),
    ],
)
def test_an_unsupported_machine_is_named(monkeypatch, machine, release, reason):
    monkeypatch.setattr("os.uname", lambda: support.os.uname_result(("Linux", "host", release, "", machine)))
    assert support.why_unavailable() == reason


def test_an_unsupported_platform_is_named(monkeypatch):
    monkeypatch.setattr(sys, "platform", "darwin")
    assert support.why_unavailable() == "simulating a program needs Linux, and this platform is darwin"
