"""An adapter whose files and commands a test chooses, and a way to run it in the simulator without a workload."""

import json
from pathlib import Path

from splitbrain import System
from splitbrain.harness.environments.sim.programs.environment import ProgramEnvironment


class Scripted(System):
    """Its tuning has `files`, and optionally `command`, `variables`, `setup` and `roles`. `PYTHON` is the node's."""

    logs = ("node.log", "out.json")

    def files(self, node, nodes):
        return self.tuning["files"]

    def variables(self, node, nodes):
        return self.tuning.get("variables", {})

    def setup_commands(self, node, nodes):
        return [fill_in(command, node) for command in self.tuning.get("setup", [])]

    def role_commands(self, node, nodes):
        return {role: fill_in(command, node) for role, command in self.tuning.get("roles", {}).items()}

    def command(self, node, nodes):
        return fill_in(self.tuning.get("command", ["PYTHON", "node.py"]), node)


def fill_in(command, node):
    return [word.replace("PYTHON", node.python) for word in command]


class Simulated:
    """A finished simulation of `source` on each node. `steer(environment)` runs once the nodes have started."""

    def __init__(self, directory, source="", steer=None, nodes=1, seed=1, startup_s=0, **tuning):
        keywords = {"tuning": {**tuning, "files": {"node.py": source, **tuning.get("files", {})}}}
        names, system = tuple(f"n{number + 1}" for number in range(nodes)), Scripted(**keywords)
        environment = ProgramEnvironment(names, print, system, f"{__file__}:Scripted", keywords, seed, True)
        self.environment = environment
        self.directory = Path(directory)
        self.directory.mkdir(exist_ok=True)

        async def main():
            await environment.setup()
            if startup_s:
                await environment.sleep(startup_s)
            await environment.sync_baseline()
            self.result = await (steer or wait_for_exits)(environment)
            self.exits = {node: await environment.unexpected_exits(node) for node in names}
            await environment.fetch(self.directory)
            await environment.teardown()

        environment.run(main)
        self.digest = environment.digest.text()

    def lines(self, node="n1"):
        return (self.directory / node / "node.log").read_text().splitlines()

    def timed_lines(self, node="n1"):
        """Return each printed line, with its time in seconds."""
        lines = map(json.loads, (self.directory / node / "output.jsonl").read_text().splitlines())
        return [(line["time"] / 1e9, line["text"]) for line in lines]


async def wait_for_exits(environment, limit_s=600):
    deadline_ns = environment.now_ns() + limit_s * 1e9
    while environment.now_ns() < deadline_ns and any([await environment.is_running(n) for n in environment.nodes]):
        await environment.sleep(0.1)
