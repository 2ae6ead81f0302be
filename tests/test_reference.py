"""The generated pages in docs/reference are those of the current code, and leave nothing out."""

from __future__ import annotations

import re
import runpy
from importlib import import_module

import pytest

from splitbrain.harness.cli import COMMANDS, build_application
from support import ROOT

REFERENCE = ROOT / "docs" / "reference"


@pytest.mark.integration
def test_the_reference_is_up_to_date(monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "scripts")
    generated = runpy.run_path(str(ROOT / "scripts" / "generate_reference.py"))["generate_pages"]()
    stored = {path.name: path.read_text(encoding="utf-8") for path in REFERENCE.glob("*.md")}
    stale = sorted(name for name in generated.keys() | stored.keys() if generated.get(name) != stored.get(name))
    assert not stale, f"docs/reference is stale ({', '.join(stale)}): run `make reference` and commit the result"


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_of_a_command_has_a_row(name):
    section = (REFERENCE / "commands.md").read_text().split(f"\n## splitbrain {name}\n")[1].split("\n## ")[0]
    parameters = build_application([name]).commands[name].params
    options = [option for parameter in parameters for option in parameter.opts if option.startswith("-")]
    assert sorted(re.findall(r"^\| `(-[\w-]+)", section, re.MULTILINE)) == sorted(options)


@pytest.mark.parametrize("module", ["splitbrain", "splitbrain.generators", "splitbrain.models"])
def test_every_public_name_has_a_heading(module):
    text = (REFERENCE / f"{module.rpartition('.')[2]}.md").read_text()
    names = set(import_module(module).__all__) - {"generators", "models", "strategies", "systems"}
    assert set(re.findall(r"^## (?:class |constant )?`(\w+)`$", text, re.MULTILINE)) == names
