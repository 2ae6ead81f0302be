"""Commands that start on a node while it is killed."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from support.machines.compose import find_shell_image, run_for_results, write_project

pytestmark = [pytest.mark.docker, pytest.mark.leftovers, pytest.mark.usefixtures("nothing_is_left")]

ADAPTER = """
import threading
from concurrent.futures import ThreadPoolExecutor
from splitbrain import ComposeSystem, Fault

class Race(Fault):
    timeout_s = 300

    def start(self, node, nodes):
        is_over = threading.Event()

        def run_commands():
            while not is_over.is_set():
                done = node.run("true", check=False)
                assert done.returncode in (0, 137), done

        with ThreadPoolExecutor() as pool:
            runners = [pool.submit(run_commands) for _ in range(4)]
            try:
                for _ in range(5):
                    node.run("true")
                    node.kill()
                    node.start()
            finally:
                is_over.set()
        return [runner.result() for runner in runners]

class Racing(ComposeSystem):
    compose = "compose.yml"
    faults = [Race]
"""


@pytest.mark.rotated
def test_a_command_that_meets_a_kill_either_runs_or_is_killed(tmp_path):
    store = Path(__file__).with_name("projects") / "store.py"
    node = {
        "image": find_shell_image(),
        "command": "python3 /store.py",
        "volumes": [f"{store}:/store.py:ro", "/tmp/data"],
        "healthcheck": {"test": ["CMD-SHELL", "ss -ltn | grep -q :7000"]},
    }
    write_project(
        tmp_path, {"a": node}, {"nodes": ["a"], "port": 7000, "client": [sys.executable, str(store), "client"]}
    )
    (tmp_path / "racing.py").write_text(ADAPTER)
    steps = ["start disk:slow on a", "stop disk", "start clock on a", "stop clock", "start race on a", "stop race"]
    (tmp_path / "steps.toml").write_text(f"steps = {steps}")
    options = "--system racing.py --scenario steps.toml --time-limit 1 --rate 10 --seed 1"
    results = run_for_results(tmp_path, *options.split())
    assert results["verdict"] == "valid", results["reason"]
