"""The generated pages in docs/reference are those of the current code, and leave nothing out."""

from __future__ import annotations

import re
import runpy
from importlib import import_module

import pytest

from splitbrain import System
from splitbrain.harness.cli import COMMANDS, build_application
from support import ROOT

REFERENCE = ROOT / "docs" / "reference"


@pytest.fixture(scope="module")
def generated() -> dict[str, str]:
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(ROOT / "scripts")
        return runpy.run_path(str(ROOT / "scripts" / "generate_reference.py"))["generate_pages"]()


@pytest.mark.integration
def test_the_reference_is_up_to_date(generated):
    stored = {path.name: path.read_text(encoding="utf-8") for path in REFERENCE.glob("*.md")}
    stale = sorted(name for name in generated.keys() | stored.keys() if generated.get(name) != stored.get(name))
    assert not stale, f"docs/reference is stale ({', '.join(stale)}): run `make reference` and commit the result"


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_of_a_command_has_a_row(name):
    section = (REFERENCE / "commands.md").read_text().split(f"\n## splitbrain {name}\n")[1].split("\n## ")[0]
    parameters = build_application([name]).commands[name].params
    listed = [parameter for parameter in parameters if not getattr(parameter, "hidden", False)]
    options = [option for parameter in listed for option in parameter.opts if option.startswith("-")]
    assert sorted(re.findall(r"^\| `(-[\w-]+)", section, re.MULTILINE)) == sorted(options)


@pytest.mark.parametrize("module", ["splitbrain", "splitbrain.generators", "splitbrain.models"])
def test_every_public_name_has_a_heading(module):
    text = (REFERENCE / f"{module.rpartition('.')[2]}.md").read_text()
    names = set(import_module(module).__all__) - {"generators", "models", "strategies", "systems"}
    assert set(re.findall(r"^## (?:class |constant )?`(\w+)`$", text, re.MULTILINE)) == names


def list_system_groups(page: str) -> list[list[str]]:
    """Return the names of the members in each group of `System`."""
    section = page.split("\n## class `System`\n")[1].split("\n## ")[0]
    _, *groups = section.split("\n### ")
    return [re.findall(r"^(?:- `|#### `System\.)(\w+)[:`]", group, re.MULTILINE) for group in groups]


@pytest.mark.integration
def test_system_begins_with_what_an_adapter_must_define(generated):
    required, *optional = list_system_groups(generated["splitbrain.md"])
    assert required == ["command", "client"]
    assert optional
    assert all(optional)


@pytest.mark.integration
def test_the_members_of_system_that_a_guide_shows_are_in_the_reference(generated):
    shown = {name for group in list_system_groups(generated["splitbrain.md"]) for name in group}
    named = set(re.findall(r"`(\w+)[`(]", (ROOT / "docs" / "systems.md").read_text()))
    assert named & set(dir(System)) <= shown


@pytest.mark.integration
@pytest.mark.parametrize("name", ["client_process_pool", "describe_deployment", "list_fixed_nodes"])
def test_a_member_for_the_harness_is_left_out_even_if_a_subclass_overrides_it(generated, name):
    assert hasattr(System, name)
    assert name not in generated["splitbrain.md"]
