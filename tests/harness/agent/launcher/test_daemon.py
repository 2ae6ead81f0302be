"""The daemon reports syncs, shares a mount, and leaves no process hanging when it ends."""

from __future__ import annotations

import os
import signal
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.agent import layer_rpc, mounts
from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon
from support.processes.waiting import eventually


@pytest.mark.integration
@pytest.mark.parametrize("command", [("sync",), ("sync", "--file-system", "/")], ids=["sync", "syncfs"])
def test_a_sync_returns_only_after_the_disk_layer_has_answered(tmp_path, command):
    with (
        layer_rpc.listen(tmp_path / "disk.sock") as disk,
        launcher_daemon(tmp_path, "--disk-socket", tmp_path / "disk.sock") as daemon,
        daemon.start(*command) as program,
    ):
        disk.settimeout(TIMEOUT_S)
        seen = []
        layer_rpc.answer(disk, {"sync_all": lambda is_by_node: seen.append((daemon.output("echo"), program.poll()))})
        assert seen == [("\n", None)]  # another launch went ahead, while this one still waited
        assert program.wait(TIMEOUT_S) == 0
        assert daemon.call("problems") == []


@pytest.mark.integration
def test_a_sync_that_a_signal_interrupts_before_the_daemon_has_it_still_takes_effect(tmp_path):
    script = "import ctypes, signal; signal.signal(signal.SIGUSR1, lambda *_: 0); print(flush=True); input()\n"
    script += "print(ctypes.CDLL(None).syncfs(0), flush=True); input()"
    with (
        layer_rpc.listen(tmp_path / "disk.sock") as disk,
        launcher_daemon(tmp_path, "--disk-socket", tmp_path / "disk.sock") as daemon,
        daemon.start(sys.executable, "-I", "-S", "-c", script) as program,
    ):
        program.stdout.readline()
        daemon.process.send_signal(signal.SIGSTOP)
        os.waitpid(daemon.process.pid, os.WUNTRACED)
        print(file=program.stdin, flush=True)
        call = Path(f"/proc/{program.pid}/syscall")
        eventually("it waits in syncfs", lambda: call.read_text().split()[0] in ("306", "267"), TIMEOUT_S)
        program.send_signal(signal.SIGUSR1)
        assert program.stdout.readline() == "-1\n"
        daemon.process.send_signal(signal.SIGCONT)
        disk.settimeout(TIMEOUT_S)
        syncs = []
        layer_rpc.answer(disk, {"sync_all": lambda: syncs.append(1)})
        assert syncs == [1]


@pytest.mark.integration
def test_a_sync_that_does_not_reach_the_disk_layer_is_a_problem(tmp_path):
    with launcher_daemon(tmp_path, "--disk-socket", tmp_path / "disk.sock") as daemon:
        assert "Input/output error" in daemon.run("sync", "--file-system", "/", env={}).stderr
        (problem,) = daemon.call("problems")
        assert problem.startswith("a sync did not reach the disk layer")
        with pytest.raises(OSError, match="without --clock"):
            daemon.set_clock()


@pytest.mark.integration
def test_nothing_hangs_after_the_daemon_has_stopped(tmp_path):
    with launcher_daemon(tmp_path, "--clock", "wall") as daemon:
        with daemon.start("sh", "-c", "echo started; read line; exec true", stderr=subprocess.DEVNULL) as program:
            program.stdout.readline()
            daemon.call("stop")
            assert daemon.process.wait(TIMEOUT_S) == 0
            program.communicate(timeout=TIMEOUT_S)
            assert program.returncode != 0
        result = daemon.run("true")
    line = "splitbrain: cannot run true: the launcher's daemon does not answer: Connection refused\n"
    assert (result.returncode, result.stderr) == (126, line)


@pytest.mark.integration
def test_ended_launches_leave_no_thread_or_descriptor(tmp_path):
    with launcher_daemon(tmp_path, "--any-user") as daemon:
        modes = [stat.S_IMODE((tmp_path / name).stat().st_mode) for name in ("launch", "launch.sock", "launcher.sock")]
        assert modes == [0o755, 0o666, 0o600]
        process, launches = Path(f"/proc/{daemon.process.pid}"), 20

        def count_resources():
            return len([*(process / "fd").iterdir(), *(process / "task").iterdir()])

        for _ in range(launches):
            daemon.output("true")
        eventually("they are released", lambda: count_resources() < launches / 2, TIMEOUT_S)


@pytest.mark.integration
def test_a_second_filter_is_refused_and_reported(tmp_path):
    with launcher_daemon(tmp_path) as daemon:
        result = daemon.run(daemon.launch, "true")
        line = "splitbrain: cannot run true: cannot install a seccomp filter: Device or resource busy\n"
        assert (result.returncode, result.stderr) == (126, line)
        problems = eventually("it is reported", lambda: daemon.call("problems"), TIMEOUT_S)
        assert problems == ["the launcher could not install its seccomp filter: Device or resource busy"]


def test_a_failure_in_any_thread_ends_the_daemon_with_a_traceback(tmp_path):
    program = "from splitbrain.harness.agent.launcher import __main__, daemon\n"
    program += "daemon.Daemon._accept_launches = lambda *_: 1 / 0\n__main__.main()"
    result = subprocess.run([sys.executable, "-c", program, tmp_path], capture_output=True, timeout=TIMEOUT_S)
    assert (result.returncode, result.stderr.splitlines()[-1]) == (1, b"ZeroDivisionError: division by zero")


@pytest.mark.local
def test_a_mount_is_shared_with_the_namespace_of_the_launcher(tmp_path):
    data = tmp_path / "data"
    data.mkdir()
    mount_privately = (
        "unshare",
        "-m",
        "sh",
        "-c",
        f'mount -t tmpfs none {data} && touch {data}/file && exec "$@"',
        "-",
    )
    with launcher_daemon(tmp_path, "--share-mount", data, data, prefix=mount_privately) as daemon:
        assert daemon.output("ls", data, preexec_fn=mounts.create_private_namespace) == "file\n"
        assert list(data.iterdir()) == []


@pytest.mark.integration
def test_a_mount_that_cannot_be_shared_fails_the_launch(tmp_path):
    with launcher_daemon(tmp_path, "--share-mount", tmp_path / "missing", tmp_path / "missing") as daemon:
        result = daemon.run("true")
        assert result.returncode == 126
        assert result.stderr.startswith("splitbrain: cannot run true: cannot mount the data directory: ")
        (problem,) = daemon.call("problems")
        assert problem.startswith(f"cannot mount {tmp_path}/missing")
