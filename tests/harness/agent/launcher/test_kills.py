"""A kill during a launch is no failure of the layers."""

from __future__ import annotations

import os
import socket
import subprocess
from contextlib import suppress

import pytest

from splitbrain.harness.agent import mounts
from splitbrain.harness.agent.launcher.daemon import Daemon, Options
from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon


@pytest.mark.local
def test_a_command_starts_although_the_first_program_of_its_container_has_died(tmp_path):
    with launcher_daemon(tmp_path, "--as-init") as daemon:
        twice = ["sh", "-c", '"$0" true && "$0" true', daemon.launch]
        done = subprocess.run(twice, preexec_fn=mounts.create_private_namespace, timeout=TIMEOUT_S)
        assert (done.returncode, daemon.call("problems")) == (0, [])


@pytest.mark.parametrize("is_killed", [True, False])
def test_a_mount_that_fails_is_a_problem_only_if_the_launcher_lives(tmp_path, monkeypatch, is_killed):
    launcher, connection = socket.socketpair()

    def fail(*_):
        if is_killed:
            launcher.close()
        raise FileNotFoundError

    monkeypatch.setattr(mounts, "show_as_init", fail)
    daemon = Daemon(Options(tmp_path, None, None, (), any_user=False, as_init=True))
    with launcher, connection, open(os.devnull) as file, suppress(ConnectionError):
        socket.send_fds(launcher, [bytes(4)], [file.fileno()] * 2)
        daemon._shake_hands(connection)
    assert bool(daemon._problems) != is_killed
