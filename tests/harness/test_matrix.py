"""Every fault against broken set-ups, which must not pass, and against the correct one, which must.

The cells come from the registry, so a new fault needs no edit here. Whether a defect mattered in a cell is decided
from what the server has logged, and never from the ledger, which is under test.
"""

from __future__ import annotations

import json
import math
import subprocess
import sys
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.definition import profiles
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.sim.programs import support as simulator
from splitbrain.harness.nemesis import FAULTS, fault_type
from splitbrain.harness.nodes.capabilities import LAYER_CAPABILITIES
from support import SUPPORT
from support.layers import require_layers
from support.local_commands import run_command
from support.matrix_system import VICTIM, Maintenance, Poison

ADAPTER = SUPPORT / "matrix_system.py"
NODES = ("n1", "n2", "n3")
REFUSED = 254
DEFECTS = ("bypass", "crash", "deaf")

SILENCE_S = {"sim": 0.06, "local": 0.5}
"""A node is down once it has logged nothing for so long. Real processes are also slow to start and to be scheduled."""

CAPABILITIES = {
    f"{name}:{kind}".rstrip(":"): capability
    for name in [*FAULTS, Maintenance.name]
    for kind, capability in fault_type(name).capabilities().items()
}
"""The rows of the matrix, such as `kill` and `disk:lose`, and what each needs."""


def find_type(fault):
    return fault_type(fault.partition(":")[0])


def list_layers(fault):
    return [layer for layer, capabilities in LAYER_CAPABILITIES.items() if CAPABILITIES[fault] in capabilities]


def may_run_locally(fault):
    """Return whether local programs can have the fault. A triggered one needs the traces of a Raft."""
    return CAPABILITIES[fault] in ENVIRONMENTS["local"].capabilities and not find_type(fault).is_triggered


# -- running a cell


@dataclass
class Run:
    """A finished run, and what the servers have logged in it."""

    directory: Path
    env: str

    def __post_init__(self):
        self.results = json.loads((self.directory / "results.json").read_text())
        self.verdict, self.reason = self.results["verdict"], self.results["reason"]
        self.checks = {name: check["verdict"] for name, check in self.results["checks"].items()}

    def read_log(self, node):
        """Return the node's events, each with its time in the history."""
        if self.env == "sim":  # faults change even the monotonic clock there
            lines = map(json.loads, (self.directory / node / "output.jsonl").read_text().splitlines())
            return [(line["text"].split()[1], line["time"] / 1e9) for line in lines if line["text"][:6] == "truth "]
        origin_s = self.results["origin"]["monotonic_ns"] / 1e9
        lines = map(str.split, (self.directory / node / "node.log").read_text().splitlines())
        return [(words[1], float(words[2]) - origin_s) for words in lines if words[:1] == ["truth"]]

    def count(self, event):
        return sum(name == event for name, _ in self.read_log(VICTIM))

    def has_update_while_all_were_down(self):
        margin_s, began, updates = SILENCE_S[self.env], {}, []
        for event in map(json.loads, (self.directory / "history.jsonl").read_text().splitlines()):
            if event["type"] == "invoke":
                began[event["process"]] = event["time"] / 1e9
            elif (event["type"], event["f"]) == ("ok", "write"):
                updates.append((began[event["process"]], event["time"] / 1e9))
        times = sorted(time_s for node in NODES for _, time_s in self.read_log(node))
        silences = [(last + margin_s, following - margin_s) for last, following in pairwise([*times, math.inf])]
        return any(first < begin and end < last for first, last in silences if first < last for begin, end in updates)

    def has_damaged_data(self, fault):
        """Return whether the victim's data was damaged and never replaced, which excuses it to the end."""
        return find_type(fault).name == "damage" and self.count("empty") == 1


def list_steps(fault, defect):
    """Return a scenario in which the defect has its best chance to matter."""
    kind = find_type(fault)
    starts, targets = [f"{fault} on {VICTIM}"], kind.choices.get("target", {})
    if defect == "bypass" and "all" in targets:
        starts = [f"{fault}:all"]
    elif defect == "none" and targets.get("all"):  # a target without weight is more than a cluster has to survive
        starts.append(f"{fault}:all")
    steps = ["wait 1s"]  # for the clients of every node to succeed
    for start in starts:
        steps += [f"start {start}", "wait 1500ms", f"stop {kind.name}", "wait 500ms"]
    if defect == "crash":
        steps += ["wait 1500ms", f"start {Poison.name} on {VICTIM}", "wait 300ms"]
    return steps


def simulate(*options):
    """Return the exit code of a simulated run. It takes place in this process, which saves most of its time."""
    return call(["run", "--env", "sim", *map(str, options)])


def play(directory, fault, defect, env="sim", system="Matrix"):
    """Run a cell, on local nodes if the simulator refuses it. Return None if they do too; else the fault took place."""
    directory.mkdir(exist_ok=True)
    scenario, run_directory = directory / "scenario.toml", directory / env
    scenario.write_text(f"steps = {json.dumps(list_steps(fault, defect))}")
    # The harness waits out this limit for a deaf node.
    recovery_s = 3 if defect == "deaf" else 20
    options = ["--system", f"{ADAPTER}:{system}", "--tuning", f"defect={defect}", "--scenario", scenario]
    options += ["--nodes", 3, "--concurrency", 3, "--rate", 20, "--time-limit", 0.1, "--seed", 1]
    options += ["--recovery-timeout", recovery_s, "--directory", run_directory]
    if env == "sim":
        if reason := simulator.why_unavailable():
            pytest.skip(reason)
        if simulate(*options) == REFUSED:
            return play(directory, fault, defect, "local", system) if may_run_locally(fault) else None
    else:
        require_layers(*list_layers(fault))
        if run_command(directory, "run", "--env", env, *options).returncode == REFUSED:
            return None
    run = Run(run_directory, env)
    rows = [row for row in run.results["faults"] if row["fault"] == find_type(fault).name]
    assert rows, run.reason
    # Without the clients, some faults find nothing to act on. Then the run must not pass.
    assert all(row["evidence"] for row in rows) or (defect, run.verdict) == ("bypass", "unknown"), run.reason
    return run


def check_cell(run, fault, defect):
    """Assert the outcome of a cell, and return whether its defect mattered."""
    if defect == "bypass" and run.has_update_while_all_were_down():
        assert (run.verdict, run.checks["stats"]) == ("unknown", "unknown"), run.reason
    elif defect == "bypass" or (defect != "none" and run.has_damaged_data(fault)):
        assert run.verdict != "invalid", run.reason
        return False
    elif defect == "crash":
        assert run.count("crash") == 1
        # The node stays down, so `recovery` fails too, and would hide an excuse that never ends.
        assert (run.verdict, run.checks["exits"]) == ("invalid", "invalid"), run.reason
    elif defect == "deaf" and run.count("deaf"):
        assert (run.verdict, run.checks["recovery"]) == ("invalid", "invalid"), run.reason
    else:
        assert run.verdict == "valid", run.reason
        return False
    return True


def check_on_raft(directory, fault):
    """Test a fault that the adapter cannot have on the built-in Raft, which has none of the defects."""
    options = ["--nemesis", fault, "--nodes", 5, "--rate", 20, "--interval", 2, "--time-limit", 6, "--seed", 1]
    code = simulate(*options, "--directory", directory / "raft")
    if CAPABILITIES[fault] not in ENVIRONMENTS["sim"].capabilities:
        assert code == REFUSED
        assert not may_run_locally(fault), "local nodes offer the fault, but the adapter does not support it"
        pytest.skip(f"neither the simulator nor local nodes have {CAPABILITIES[fault]}")
    run = Run(directory / "raft", "sim")
    assert run.verdict == "valid", run.reason
    assert any(row["evidence"] for row in run.results["faults"])


# -- the sample for CI


@pytest.mark.integration
@pytest.mark.parametrize(
    ("fault", "defect"),
    [("shutdown", "bypass"), ("wipe", "crash"), (Maintenance.name, "crash"), ("wipe", "deaf"), ("wipe", "none")],
)
def test_each_defect_matters_in_a_sample(tmp_path, fault, defect):
    assert check_cell(play(tmp_path, fault, defect), fault, defect) == (defect != "none")


# -- the whole matrix


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("fault", CAPABILITIES)
def test_a_fault_passes_only_the_set_ups_in_which_no_defect_matters(tmp_path, fault):
    if (correct := play(tmp_path / "none", fault, "none")) is None:
        check_on_raft(tmp_path, fault)
        return
    check_cell(correct, fault, "none")
    for defect in DEFECTS:
        check_cell(play(tmp_path / defect, fault, defect, correct.env), fault, defect)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("fault", "defect"), [("shutdown", "bypass"), ("wipe", "crash"), ("kill", "deaf")])
def test_each_defect_matters_on_real_nodes(tmp_path, fault, defect):
    assert check_cell(play(tmp_path, fault, defect, "local"), fault, defect)


@pytest.mark.slow
def test_a_wiped_node_need_not_recover_unless_the_adapter_promises_it(tmp_path):
    run = play(tmp_path, "wipe", "deaf", system="Unpromising")
    assert run.count("deaf")
    assert run.verdict != "invalid", run.reason


# -- missing layers

WITHOUT = {
    "disk": ["unshare", "--mount", "sh", "-c", 'mount --bind /dev/null /dev/fuse && exec "$@"', "-"],
    "clock": ["setarch", "linux32"],
}
"""For each layer, a prefix with which a command finds a machine that cannot have it."""


def run_without(layer, directory, nemesis):
    """Return the finished process of a local run that names the faults or the profile."""
    if reason := namespaces.why_unavailable():
        pytest.skip(reason)
    if subprocess.run(["env", *WITHOUT[layer], "true"], capture_output=True, check=False).returncode:
        pytest.skip(f"{WITHOUT[layer][0]} cannot take the {layer} layer away here")
    command = [*WITHOUT[layer], sys.executable, "-m", "splitbrain", "run", "--system", f"{ADAPTER}:Matrix"]
    nodes = "3" if nemesis.startswith("explore") else "1"  # one starts faster, but some profiles need a majority
    command += ["--env", "local", "--nodes", nodes, "--time-limit", "1", "--interval", "0.5", "--nemesis", nemesis]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=400, check=False)


LAYERED = [(layer, fault) for fault in filter(may_run_locally, CAPABILITIES) for layer in list_layers(fault)]
LAYERED += [("disk", f"explore:{name}") for name in (profiles.POWER, *profiles.POINT_PROFILES)]


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("layer", "nemesis"), LAYERED)
def test_what_was_named_and_lacks_its_layer_is_refused(tmp_path, layer, nemesis):
    done = run_without(layer, tmp_path, nemesis)
    assert done.returncode == REFUSED, done.stdout
    assert {"disk": "fuse", "clock": "x86-64"}[layer] in done.stderr.lower()  # and not for another reason


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["disk:lose", "clock:offset"])
def test_with_its_layer_a_fault_takes_place_on_real_nodes(tmp_path, fault):
    check_cell(play(tmp_path, fault, "none", "local"), fault, "none")
