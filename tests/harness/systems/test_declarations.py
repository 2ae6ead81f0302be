"""An adapter that gives a member of `System` another meaning is refused, and a stored run never chooses its adapter."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

RUN = ("run", "--env", "sim", "--nodes", "3", "--time-limit", "1", "--nemesis", "none")


def write_adapter(member: str) -> str:
    Path("mine.py").write_text(f"from splitbrain.systems import Raft\n\nclass Mine(Raft):\n    {member}\n")
    return "mine.py"


def store_a_failed_run(splitbrain, system: str) -> Path:
    """The mutant Q1 has stale reads, which some of these seeds expose."""
    options = ("--env", "sim", "--nodes", "3", "--mutant", "Q1", "--nemesis", "partition", "--time-limit", "5")
    assert any(splitbrain("run", "--system", system, *options, "--seed", seed)[0] == 1 for seed in range(1, 10))
    return Path("store/latest").resolve()


@pytest.mark.parametrize(
    ("name", "member"),
    [
        ("helpers", "helpers = ['backup.sh']"),
        ("helpers", "helpers = {'db': 'postgres'}"),
        ("faults", "faults = ['partition', 'kill']"),
        ("faults", "faults = {'kill': 1}"),
        ("faults", "def __init__(self, **options): super().__init__(**options); self.faults = 3"),
        ("checks", "checks = [len]"),
        ("checks", "checks = 'all'"),
        ("checks", "def checks(self): ..."),
        ("checks", "def __init__(self, **options): super().__init__(**options); self.checks = ['crc']"),
        ("after_start", "after_start = ['unseal']"),
        ("after_start", "def after_start(self, node): ..."),
        ("after_start", "after_start = staticmethod(lambda node: None)"),
        ("after_start", "def __init__(self, **options): super().__init__(**options); self.after_start = 3"),
        ("add_member", "def add_member(self, name): ..."),
        ("remove_member", "remove_member = 'etcdctl member remove'"),
    ],
)
def test_a_member_with_another_meaning_is_refused_in_one_line(splitbrain, name, member):
    code, _, err = splitbrain(*RUN, "--system", write_adapter(member))
    assert code == 254
    assert name in err.splitlines()[-1]
    assert "Traceback" not in err


@pytest.mark.integration
def test_exporting_a_subclass_of_the_built_in_raft_needs_its_name(splitbrain):
    adapter = write_adapter("pass")
    export = ("export", store_a_failed_run(splitbrain, adapter), "--pytest", "test_it.py")
    code, _, err = splitbrain(*export)
    assert (code, f"--system {adapter}" in err) == (254, True)
    assert not Path("test_it.py").exists()
    assert splitbrain(*export, "--system", adapter)[0] == 0


@pytest.mark.integration
def test_a_stored_run_opens_although_the_module_of_its_adapter_is_gone(splitbrain):
    run = store_a_failed_run(splitbrain, "raft")
    for file in run.glob("*.json"):
        content = json.loads(file.read_text())
        for definition in (content, content.get("definition", {})):
            if "system" in definition:
                definition["system"] = "splitbrain.harness.systems.raft:Raft"
        file.write_text(json.dumps(content))

    assert splitbrain("runs")[0] == 0
    assert splitbrain("show", run)[0] == 0
    assert splitbrain("report", run)[0] == 0
    assert splitbrain("check", run)[0] in (0, 1)
    assert splitbrain("replay", run)[0] == 254
    assert splitbrain("replay", run, "--system", "raft")[0] == 1
