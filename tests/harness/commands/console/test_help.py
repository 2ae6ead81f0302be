"""The help of each command begins with an example and a few options, and leaves no option out."""

from __future__ import annotations

import re
import shlex
from inspect import Parameter
from typing import Annotated

import click
import pytest

from splitbrain.harness.cli import COMMANDS, build_application
from splitbrain.harness.commands.console.flags import option_parameters, with_parameters
from splitbrain.harness.commands.console.help import MAX_UNGROUPED_OPTIONS, parse_description
from splitbrain.harness.commands.console.parameters import Flag, build_command
from splitbrain.harness.definition.groups import Group


def load(name):
    return build_application([name]).commands[name]


def list_sections(text):
    """Return the options that the help lists under each heading."""
    _, *parts = re.split(r"^(\S.*):$", text, flags=re.MULTILINE)
    sections = zip(parts[::2], parts[1::2], strict=True)
    return {
        heading: re.findall(r"^  (--[\w-]+)", body, re.MULTILINE) for heading, body in sections if heading != "Details"
    }


def parse(words):
    """Parse a command line without running it. For `container`, also parse the command that it would run."""
    name, *arguments = words
    values = load(name).make_context(name, arguments).params
    if name == "container":
        parse(values["command"])


@pytest.mark.parametrize("name", [None, *COMMANDS])
def test_the_help_begins_with_examples_that_parse(splitbrain, name):
    command = load(name) if name else build_application([])
    examples = parse_description(command.help).examples
    assert examples
    _, out, _ = splitbrain(*filter(None, [name, "--help"]))
    introduction = out[: out.index("\n  --")]
    for example in examples:
        assert f"\n  {example}\n" in introduction
        program, *words = shlex.split(example)
        assert program == "splitbrain"
        assert name in (None, words[0])
        parse(words)


@pytest.mark.parametrize("name", COMMANDS)
def test_the_help_lists_every_option_once_and_begins_with_a_few(splitbrain, name):
    sections = list_sections(splitbrain(name, "--help")[1])
    options = [option.opts[0] for option in load(name).params if isinstance(option, click.Option) and not option.hidden]
    assert sorted(option for section in sections.values() for option in section) == sorted([*options, "--help"])
    first = next(section for section in sections.values() if section)
    assert len({*first} - {"--help"}) <= MAX_UNGROUPED_OPTIONS
    assert Group.OTHER not in sections, "give each of these options a `group`"


@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_has_a_help_text_and_says_what_its_value_is(splitbrain, name):
    assert all(option.help for option in load(name).params if isinstance(option, click.Option))
    assert not re.findall(r"^  --[\w-]+ (?:FLOAT|INTEGER)\b", splitbrain(name, "--help")[1], re.MULTILINE)


@pytest.mark.parametrize("name", COMMANDS)
def test_only_the_options_of_the_gate_are_left_to_another_help(splitbrain, name):
    hidden = {option.opts[0] for option in load(name).params if isinstance(option, click.Option) and option.hidden}
    of_gate = {option for section in list_sections(splitbrain("gate", "--help")[1]).values() for option in section}
    assert hidden <= (of_gate if name == "campaign" else set())


@pytest.mark.integration
def test_a_campaign_points_to_the_options_of_the_gate_and_obeys_them(splitbrain, tmp_path):
    text = splitbrain("campaign", "--help")[1]
    assert "splitbrain gate --help" in " ".join(text.split())
    assert "--operations" not in text

    campaign = ("campaign", "--nodes", "1", "--nemesis", "none", "--seeds", "1", "--time-limit", "1", "--gate")
    assert splitbrain(*campaign, "--report", "json", "--to", "reports")[0] == 0
    assert (tmp_path / "reports" / "gate.json").exists()
    assert splitbrain(*campaign, "--operations", "1000000")[0] == 2


def test_an_option_without_a_group_is_listed_after_all_groups():
    burst = Parameter("burst", Parameter.KEYWORD_ONLY, default=1, annotation=Annotated[int, Flag(help="A burst.")])

    @with_parameters({"burst": burst, **option_parameters()})
    def function(options):
        """Do nothing."""

    command = build_command(function, "toy", "")
    *_, last = list_sections(command.get_help(click.Context(command))).items()
    assert last == (Group.OTHER, ["--burst"])


@pytest.mark.parametrize("width", range(50, 121, 10))
def test_no_line_ends_inside_the_name_of_an_option(width):
    command = load("campaign")
    text = command.get_help(click.Context(command, terminal_width=width))
    assert not re.findall(r"--[\w-]*-$", text, re.MULTILINE)
