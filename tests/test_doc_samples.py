"""Run the Python samples of the manual that no test of their subject runs, and check the commands of benchmarks."""

from __future__ import annotations

import inspect
import re
import subprocess
import sys
from unittest.mock import create_autospec

import pytest

import splitbrain
from splitbrain import Check, Fault, NodeLocation, Operation, System, check
from splitbrain.checkers.models import MODELS
from splitbrain.harness import cli
from splitbrain.harness.compose import system as compose
from support import ROOT

DOCS = ROOT / "docs"
SAMPLE = re.compile(r"^```python\n(.*?)^```", re.MULTILINE | re.DOTALL)
BENCHMARK = re.compile(r"python (benchmarks/\w+\.py)([^`\n]*)")
BENCHMARK_COMMANDS = [command for page in sorted(DOCS.glob("*.md")) for command in BENCHMARK.findall(page.read_text())]


def test_a_sample_prints_what_the_page_shows(capsys):
    page = DOCS / "checking.md"
    (sample,) = SAMPLE.findall(page.read_text())
    exec(sample, {})
    assert f"\n{capsys.readouterr().out}```" in page.read_text()


def test_the_logs_of_the_guide_are_invalid_as_it_shows(tmp_path, monkeypatch, capsys):
    text = (DOCS / "checking.md").read_text()
    registers, leases = re.findall(r"^```csv\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ops.csv").write_text(registers)
    (tmp_path / "leases.csv").write_text(leases)

    assert cli.call(["check", "ops.csv"]) == 1
    assert f"{capsys.readouterr().out}```" in text
    assert cli.call(["check", "leases.csv"]) == 1


def test_the_reference_names_every_key_of_the_compose_section():
    assert [key for key in compose._KEYS if f"`{key}`" not in compose.ComposeSystem.__doc__] == []


def test_the_samples_of_models_create_models():
    built_in, custom = SAMPLE.findall((DOCS / "models.md").read_text())
    names = {eval(line, {"models": splitbrain.models}).name for line in built_in.splitlines()[2:]}
    assert len(names) > 1
    assert names <= set(MODELS)

    variables = {}
    exec(custom, variables)
    add = Operation(f="add", value=2, call_time=0, return_time=1)
    reads = [Operation(f="read", result=total, call_time=2, return_time=3) for total in (2, 0)]
    assert [check([add, read], variables["counter"]).verdict for read in reads] == ["valid", "invalid"]


def test_the_fragments_of_adapters_fit_the_interface():
    """They call a program that does not exist, so a stand-in for a node only checks the signature of `run`."""
    node = create_autospec(NodeLocation, instance=True)
    variables = {"Check": Check, "Fault": Fault, "System": System, "node": node}
    _whole_example, roles = SAMPLE.findall((DOCS / "systems.md").read_text())
    for sample in [roles, *SAMPLE.findall((DOCS / "extending.md").read_text())]:
        exec(sample, variables)

    fault = variables["Failpoint"]()
    assert fault.start(node, [node]) is node.run.return_value
    fault.stop(node, [node])
    variables["ReplicasAgree"]().check([], {}, [node])
    for base, name, function in [
        (Fault, "start", type(fault).start),
        (Fault, "stop", type(fault).stop),
        (Check, "check", variables["ReplicasAgree"].check),
        (System, "role_commands", variables["role_commands"]),
        (System, "add_member", variables["Kv"].add_member),
        (System, "remove_member", variables["Kv"].remove_member),
        (System, "transfer", variables["transfer"]),
    ]:
        assert list(inspect.signature(function).parameters) == list(inspect.signature(getattr(base, name)).parameters)


@pytest.mark.slow
@pytest.mark.parametrize("script", sorted({script for script, _ in BENCHMARK_COMMANDS}))
def test_a_benchmark_exists_and_has_the_options_that_are_named(script):
    named = {word for other, words in BENCHMARK_COMMANDS if other == script for word in re.findall(r"--[a-z-]+", words)}
    assert (ROOT / script).is_file()
    if named:
        command = [sys.executable, script, "--help"]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120, check=True)
        assert named <= set(re.findall(r"--[a-z-]+", done.stdout))
