"""Run a cell of the matrix, and find out from the servers' logs whether its defect has struck."""

from __future__ import annotations

import io
import json
import os
import re
from contextlib import ExitStack, redirect_stdout
from itertools import pairwise
from unittest.mock import patch

from splitbrain.harness.cli import call
from splitbrain.harness.definition import profiles
from splitbrain.harness.run import runner
from support import SUPPORT
from support.defects.matrix_cells import (
    BYPASS,
    COMPOSE,
    LATE_CRASH,
    NODES,
    PRELOADED,
    Trigger,
    find_type,
    is_provider,
    list_layers,
    needs_failover,
)
from support.defects.matrix_faults import SHARED_VARIABLE, VICTIM
from support.defects.matrix_places import prepare_client, prepare_engine, prepare_environment
from support.plugins.layers import require_layers
from support.processes.preloaded import run_forked

ADAPTER = SUPPORT / "defects" / "matrix_system.py"

_TRUTH = re.compile(r"truth \S+ (?P<event>\w+) (?P<time_s>[\d.]+)")  # as in "truth n2 struck 1093.25"

_VIRTUAL_TIME = ("sim", "vm")
"""The environments whose time does not depend on the machine's load."""

_BEAT_S = 0.1
"""A node that runs logs something this often."""
_SIMULATED_DELAY_S = 0.02
_REAL_DELAY_S = 0.3
"""How long a process may take to start or to be scheduled."""


def _read_json_lines(path):
    return [json.loads(line) for line in path.read_text().splitlines()]


class Run:
    """A finished run. If it was part of a campaign, `verdict` and `warnings` are those that reached the gate."""

    def __init__(self, cell, directory, summary):
        self._cell = cell
        self._shared_truth = directory / "shared" / "truth"
        (results_file,) = {path.resolve() for path in directory.glob("store/**/results.json")}
        self._directory = results_file.parent
        self.results = json.loads(results_file.read_text())
        self.reason = self.results["reason"]
        self.checks = {name: check["verdict"] for name, check in self.results["checks"].items()}
        if cell.setting.engine:
            (coverage,) = summary["coverage"].values()
            self.verdict = summary["gate"]["verdict"]
            self.warnings = coverage["warnings"]
        else:
            self.verdict = self.results["verdict"]
            self.warnings = self.results.get("warnings", {})

    def has_struck(self):
        if self._cell.defect is BYPASS:
            return self._has_success_while_all_were_down()
        return any(event == "struck" for event, _ in self._read_truth())

    def _read_truth(self):
        """Yield the events of all nodes and helpers, each with its time in the history."""
        if self._cell.setting.env == "sim":  # faults change even the monotonic clock there
            for node in NODES:
                for line in _read_json_lines(self._directory / node / "output.jsonl"):
                    if found := _TRUTH.match(line["text"]):
                        yield found["event"], line["time"] / 1e9
            return
        # A run keeps only the logs of its last cluster, but the shared file has the events of all.
        logs = [self._shared_truth] if self._shared_truth.exists() else self._directory.glob("*/*.log")
        origin_s = self.results["origin"]["monotonic_ns"] / 1e9
        for log in logs:
            for found in _TRUTH.finditer(log.read_text()):
                yield found["event"], float(found["time_s"]) - origin_s

    def _list_successes(self):
        """Yield the begin and the end of each operation that succeeded."""
        began_s = {}
        for event in _read_json_lines(self._directory / "history.jsonl"):
            if event["type"] == "invoke":
                began_s[event["process"]] = event["time"] / 1e9
            elif event["type"] == "ok":
                yield began_s[event["process"]], event["time"] / 1e9

    def _has_success_while_all_were_down(self):
        delay_s = _SIMULATED_DELAY_S if self._cell.setting.env == "sim" else _REAL_DELAY_S
        times = sorted(time_s for _, time_s in self._read_truth())
        gaps = [(last + _BEAT_S + delay_s, following - delay_s) for last, following in pairwise(times)]
        silences = [(first, last) for first, last in gaps if first < last]
        return any(first < begin and end < last for begin, end in self._list_successes() for first, last in silences)


# -- the faults of a cell


def _list_injections(cell):
    """Return the fault of the setting, and then what else the defect needs in order to strike."""
    fault = cell.setting.fault
    trigger = cell.defect.trigger
    injections = [f"{fault} on {VICTIM}"] if fault else []
    if trigger is None and fault is None:
        return [Trigger.ISOLATION.value, Trigger.RESTART.value]
    if trigger is None:
        # A target without weight is more than a cluster has to survive.
        if find_type(fault).choices.get("target", {}).get("all"):
            injections.append(f"{fault}:all")
        return injections
    if fault and is_provider(fault, trigger):
        return [f"{fault}:all"] if trigger is Trigger.OUTAGE else injections
    if cell.is_poisoned_from_start:
        return [*injections, Trigger.ISOLATION.value]  # the fault in which the helpers of Compose take part
    return [*injections, trigger.value]


def _find_fault_name(injection):
    return find_type(injection.split()[0]).name


def _list_steps(cell):
    """Return a scenario that ends with its last fault, so that it is up to the harness to wait for a late crash."""
    # Real nodes get longer, since a busy machine may hold them up.
    wait = "wait 1s" if cell.setting.env in _VIRTUAL_TIME else "wait 2s"
    steps = []
    for injection in _list_injections(cell):
        # Before each fault, the clients of every node succeed, and the excuses of an earlier fault end.
        pause = wait if steps else "wait 500ms"
        steps += [pause, f"start {injection}", wait, f"stop {_find_fault_name(injection)}"]
    if cell.defect is LATE_CRASH and cell.setting.env not in ("sim", "local"):
        # On a busy machine, the start alone can take as long as the harness watches such a node.
        steps.append(f"wait up to 20s for {VICTIM} to log /exiting/")
    return steps


def _choose_nemesis(cell):
    """Return the faults of a cell that has no scenario."""
    profile = cell.setting.profile
    trigger = cell.defect.trigger
    fault = "partition:one" if trigger is Trigger.ISOLATION else "kill:all"
    if profile is None:
        return fault
    if profile == profiles.MIX:
        # A fault on the traffic of clients that are elsewhere would hold up all others, waiting for its evidence.
        excluded = ",-clients" if cell.defect is BYPASS else ""
        return f"explore:{profile},{fault}:interval=1{excluded}"
    # Where a profile has a choice of faults, it is left with the one that the defect needs.
    if profile == profiles.ELECTIONS:
        unwanted = "kill" if trigger is Trigger.ISOLATION else "partition"
        return f"explore:{profile},-pause,-{unwanted}"
    return f"explore:{profile},-pause"


def _prepare_faults(cell, directory):
    setting = cell.setting
    if setting.fault and setting.env != "sim":
        require_layers(*list_layers(setting.fault))
    if setting.profile in profiles.DISK_PROFILES:
        require_layers("disk")
    if not setting.has_scenario:
        time_limit_s = 5 if setting.env == "sim" else 0.1  # a run finishes the episode that it has begun
        return ["--nemesis", _choose_nemesis(cell), "--interval", 2, "--time-limit", time_limit_s]
    scenario = directory / "scenario.toml"
    scenario.write_text(f"steps = {json.dumps(_list_steps(cell))}")
    return ["--scenario", scenario, "--time-limit", 0.1]


# -- the other options


def _choose_adapter(setting):
    if setting.needs_helper:
        return "Reporting"
    if setting.profile is None:
        return "Matrix"
    return "FailingOver" if needs_failover(setting.profile) else "FixedPrimary"


def _describe_system(cell, adapter):
    setting = cell.setting
    if setting.env == COMPOSE:
        return []
    adapter = adapter or _choose_adapter(setting)
    tuning = [f"defect={cell.defect.name}", f"clusters={setting.clusters}"]
    if cell.is_poisoned_from_start:
        tuning.append("poisoned=from-start")
    if setting.env == "local":
        tuning.append("lifetime=from-launch")
    if setting.workload == "rw-register":
        tuning.append("transactions=registers")
    return ["--system", f"{ADAPTER}:{adapter}", "--tuning", ",".join(tuning)]


def _choose_rate(cell):
    """Outages that no scenario prolongs are brief, and an update must fall into one to reveal a bypass."""
    return 200 if cell.defect is BYPASS and not cell.setting.has_scenario else 20


def _choose_recovery_timeout_s(cell):
    """The harness waits out this limit for a broken node, but a correct one must never miss it."""
    if cell.setting.env in _VIRTUAL_TIME:
        return 2
    return 5 if cell.defect.check in ("exits", "recovery") else 20


def _share_directory(shared, stack):
    shared.mkdir()
    # The files must exist already, since those that a local node creates below /tmp are private to it.
    (shared / "truth").touch()
    (shared / "store").touch()
    stack.enter_context(patch.dict(os.environ, {SHARED_VARIABLE: str(shared)}))


def _execute(setting, arguments, directory):
    """Return the command's JSON. A simulated run takes place in this process, which saves most of its time."""
    if setting.env == "sim":
        # A failed simulation is repeated only to compare the digests, which would double the cost of most cells.
        run_once = patch.object(runner, "_compare_with_second_run", lambda results, *_: results)
        with run_once, redirect_stdout(io.StringIO()) as stream:
            call([str(argument) for argument in arguments])
        output = stream.getvalue()
    else:
        done = run_forked(*arguments, cwd=directory, timeout=650)
        print(done.stderr)
        output = done.stdout
    assert output, "the command was refused; the matrix's system may have to learn something new"
    return json.loads(output)


def play(cell, directory, adapter=None):
    """Return the finished `Run`. `adapter` names another class of `matrix_system` than the cell would have."""
    setting = cell.setting
    with ExitStack() as stack:
        if setting.profile and setting.env == "local":
            _share_directory(directory / "shared", stack)
        if setting.engine:
            arguments = ["campaign", "--seeds", "1..1", "--gate", "--keep", "all"]
            arguments += prepare_engine(setting.engine, stack)
        else:
            arguments = ["run", "--seed", 1]
        arguments += _prepare_faults(cell, directory)
        arguments += prepare_environment(cell, directory, stack)
        arguments += prepare_client(cell, directory)
        arguments += _describe_system(cell, adapter)
        arguments += ["--workload", setting.workload, "--rate", _choose_rate(cell)]
        if setting.keys == PRELOADED:
            arguments += ["--preload", 60]
        arguments += ["--recovery-timeout", _choose_recovery_timeout_s(cell), "--store", directory / "store", "--json"]
        print("splitbrain", *arguments)
        summary = _execute(setting, arguments, directory)
    return Run(cell, directory, summary)
