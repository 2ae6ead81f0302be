"""The agent's view of the layers' daemons."""

from __future__ import annotations

import os
import signal

import pytest

from splitbrain.harness.agent import layer_rpc
from splitbrain.harness.agent.layers import FaultLayers
from splitbrain.harness.agent.processes.pid_file import Process


@pytest.mark.integration
def test_a_daemon_that_was_stuck_stays_a_problem_even_for_a_new_agent(tmp_path, monkeypatch):
    layers = FaultLayers(tmp_path, tmp_path / "data")
    layers.install(has_disk=False, clock=None, is_machine_shared=False, is_for_image=False)
    try:
        assert layers.find_problems() == []
        pid = Process(tmp_path / ".layers" / "launcher.pid").signal(signal.SIGSTOP)
        os.waitpid(pid, os.WUNTRACED)
        with monkeypatch.context() as patch:
            patch.setattr(layer_rpc, "_TIMEOUT_S", 0.01)
            assert layers.find_problems() == ["the daemon of the launcher failed: timed out"]
        os.kill(pid, signal.SIGCONT)
        assert FaultLayers(tmp_path, tmp_path / "data").find_problems() == [
            "the daemon of the launcher failed: timed out"
        ]
    finally:
        layers.remove()
    assert [*tmp_path.iterdir()] == []
