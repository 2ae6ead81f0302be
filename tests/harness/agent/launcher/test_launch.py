"""The launcher runs a program as execvp would, or says in one line why it cannot."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon


@pytest.fixture(scope="module", params=[(), ("--clock", "wall")], ids=["plain", "clock"])
def daemon(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("launch") / ("too-long-for-a-socket" * 6)
    directory.mkdir()
    with launcher_daemon(directory, *request.param) as daemon:
        yield daemon
        assert daemon.call("problems") == []


def write_script(path, text, mode=0o755):
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    path.chmod(mode)


@pytest.mark.integration
def test_the_program_has_the_pid_arguments_and_environment(daemon):
    with daemon.start("sh", "-c", 'echo "$$ $0|$1|$NAME"; exit 3', "a b", "", env={"NAME": "value"}) as program:
        assert program.communicate(timeout=TIMEOUT_S)[0] == f"{program.pid} a b||value\n"
        assert program.returncode == 3


@pytest.mark.integration
def test_the_program_has_the_descriptors_and_the_signal_state(daemon):
    def change_signals():
        signal.signal(signal.SIGUSR1, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])
        os.kill(os.getpid(), signal.SIGUSR2)

    with open(os.devnull) as extra:
        options = {"pass_fds": [extra.fileno()], "preexec_fn": change_signals}
        for command in (["ls", "/proc/self/fd"], ["grep", "-E", "^(ShdPnd|SigBlk|SigIgn)", "/proc/self/status"]):
            expected = subprocess.check_output(command, text=True, timeout=TIMEOUT_S, **options)
            assert daemon.output(*command, **options) == expected


def test_the_search_skips_what_cannot_be_executed(daemon, tmp_path):
    write_script(tmp_path / "first" / "tool", "#!/bin/sh\necho first", 0o644)
    write_script(tmp_path / "second" / "tool", "#!/bin/sh\necho second")
    search_path = f"/nonexistent:{os.devnull}:{tmp_path}/first:{tmp_path}/second"
    assert daemon.output("tool", env={"PATH": search_path}) == "second\n"
    assert daemon.output("tool", env={"PATH": "/nonexistent:"}, cwd=tmp_path / "second") == "second\n"


def test_a_script_without_an_interpreter_runs_in_the_shell(daemon, tmp_path):
    write_script(tmp_path / "tool", 'echo "$0 $1"')
    assert daemon.output("tool", "argument", env={"PATH": str(tmp_path)}) == f"{tmp_path}/tool argument\n"


@pytest.mark.parametrize(
    ("program", "status", "reason"),
    [
        ("nonexistent", 127, "No such file or directory"),
        ("", 127, "No such file or directory"),
        ("/", 126, "Permission denied"),
        ("passwd", 126, "Permission denied"),
        ("x" * 300, 126, "File name too long"),
    ],
    ids=["missing", "empty", "directory", "not-executable", "too-long"],
)
def test_a_program_that_cannot_run_is_named(daemon, program, status, reason):
    result = daemon.run(program, env={"PATH": "/etc:/nonexistent"})
    assert (result.returncode, result.stderr) == (status, f"splitbrain: cannot run {program}: {reason}\n")


def test_a_silent_client_delays_no_launch(daemon):
    with socket.socket(socket.AF_UNIX) as client:
        socket_file = os.open(daemon.directory / "launch.sock", os.O_PATH)
        client.connect(f"/proc/self/fd/{socket_file}")
        os.close(socket_file)
        assert daemon.output("echo", "served") == "served\n"


def test_setuid_programs_are_given_up_only_without_the_right_to_install_a_filter(daemon):
    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    has_sys_admin = int(status["CapEff"], 16) >> 21 & 1
    expected = int(status["NoNewPrivs"]) or int(not has_sys_admin)
    assert daemon.output("grep", "NoNewPrivs", "/proc/self/status").split() == ["NoNewPrivs:", str(expected)]
