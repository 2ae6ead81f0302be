"""Run the launcher's daemon, and programs under it."""

from __future__ import annotations

import subprocess
import sys
from contextlib import contextmanager
from functools import cache

import pytest

from splitbrain.harness.agent import layer_rpc
from splitbrain.harness.agent.launcher.probe import find_obstacle
from support.processes.waiting import eventually

TIMEOUT_S = 30
_find_obstacle_once = cache(find_obstacle)


class LauncherDaemon:
    """A running daemon."""

    def __init__(self, directory, process):
        self.directory, self.process, self.launch = directory, process, directory / "launch"

    def call(self, verb, **arguments):
        return layer_rpc.call(self.directory / "launcher.sock", verb, **arguments)

    def set_clock(self, offset_ms=0, rate=1, strobe_ms=0):
        self.call("set_clock", offset_ms=offset_ms, rate=rate, strobe_ms=strobe_ms)

    def run(self, *command, **options):
        return subprocess.run([self.launch, *command], capture_output=True, text=True, timeout=TIMEOUT_S, **options)

    def output(self, *command, **options):
        """Return what a program prints, which must succeed."""
        result = self.run(*command, **options)
        assert (result.returncode, result.stderr) == (0, "")
        return result.stdout

    @contextmanager
    def start(self, *command, **options):
        """Yield a program with pipes to its input and output, and kill it in the end."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        with subprocess.Popen([self.launch, *command], **pipes, **options) as program:
            try:
                yield program
            finally:
                program.kill()


@contextmanager
def launcher_daemon(directory, *options, prefix=()):
    """Yield a daemon with these options. Skips the test where the machine does not allow it to work."""
    command = [*prefix, sys.executable, "-P", "-m", "splitbrain.harness.agent.launcher", directory, *options]
    if (obstacle := _find_obstacle_once("--clock" in options)) and _blames_machine(obstacle):
        pytest.skip(obstacle)
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            eventually("the daemon listens", (directory / "launcher.sock").exists, TIMEOUT_S, process)
            yield LauncherDaemon(directory, process)
        finally:
            process.kill()
        assert process.stderr.read() == ""


def _blames_machine(obstacle):
    """Any other obstacle is a bug of ours, which must fail the tests instead of skipping them."""
    return any(words in obstacle for words in ("this machine", "noexec", "allow ptrace", "seccomp filter"))
