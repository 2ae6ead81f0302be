"""The layout of `--help`, which begins with what most people need.

The help of a command is made from its docstring, which has three parts:

    Show a stored run.                     a summary of one or two sentences

        splitbrain show store/latest       example commands, one on each line

    Exits with 0 if ...                    any details, which the help prints after the options

A command with many options lists them in groups (`harness.definition.groups`).
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import click

from splitbrain.harness.definition.groups import Group

MAX_UNGROUPED_OPTIONS = 12
"""A command with at most this many options shows them in one list. No command's first group is longer."""
MAX_WIDTH = 120
"""The help fills a terminal up to this many columns."""

_INDENT = "  "
_TEXT_COLUMN = 26

Row = tuple[str, str]
"""The usage of an option or an argument, such as `--nodes N`, and its help text."""


class Description(NamedTuple):
    """The three parts of a command's docstring."""

    summary: str
    examples: Sequence[str]
    details: str


def parse_description(docstring: str) -> Description:
    """Split a dedented docstring into its parts."""
    summary, _, rest = docstring.partition("\n\n")
    if not rest.lstrip().startswith("splitbrain "):
        return Description(summary, (), rest)
    examples, _, details = rest.partition("\n\n")
    return Description(summary, [line.strip() for line in examples.splitlines()], details)


class GroupedOption(click.Option):
    """An option that knows the heading under which the help lists it."""

    group: Group = Group.OTHER


class DescribedCommand(click.Command):
    """A command whose help has a summary, examples, the arguments, the groups of options, and then the details."""

    argument_rows: Sequence[Row] = ()

    def group_options(self) -> dict[str, list[GroupedOption]]:
        """Return the options that the help lists, by heading and in its order."""
        options = [
            parameter for parameter in self.params if isinstance(parameter, GroupedOption) and not parameter.hidden
        ]
        if len(options) <= MAX_UNGROUPED_OPTIONS:
            return {"Options": options}
        groups = {group.value: [option for option in options if option.group is group] for group in Group}
        return {heading: members for heading, members in groups.items() if members}

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        description = parse_description(self.help or "")
        self.format_usage(ctx, formatter)
        write_introduction(formatter, description)
        _write_rows(formatter, "Arguments", self.argument_rows)

        sections: dict[str, list[click.Option]] = {name: [*group] for name, group in self.group_options().items()}
        if (help_option := self.get_help_option(ctx)) is not None:
            first_heading = next(iter(sections))
            sections[first_heading].append(help_option)
        for heading, options in sections.items():
            _write_rows(formatter, heading, [row for option in options if (row := option.get_help_record(ctx))])

        if description.details:
            _write_section(formatter, "Details", _fill_paragraphs(description.details, formatter.width))


def write_introduction(formatter: click.HelpFormatter, description: Description) -> None:
    """Write the summary and the examples. An example is never wrapped, so that it can be copied."""
    formatter.write(f"\n{_fill_paragraphs(description.summary, formatter.width)}\n")
    if description.examples:
        heading = "Examples" if len(description.examples) > 1 else "Example"
        _write_section(formatter, heading, "\n".join(_INDENT + example for example in description.examples))


def _write_section(formatter: click.HelpFormatter, heading: str, text: str) -> None:
    formatter.write(f"\n{heading}:\n{text}\n")


def _write_rows(formatter: click.HelpFormatter, heading: str, rows: Iterable[Row]) -> None:
    """Write a section with two columns, unless it has no rows. A long usage gets a line of its own."""
    margin = " " * _TEXT_COLUMN
    lines = []
    for usage, text in rows:
        first_column = f"{_INDENT}{usage}  ".ljust(_TEXT_COLUMN)
        if len(first_column) > _TEXT_COLUMN:
            lines.append(first_column.rstrip())
            first_column = margin
        lines.append(_fill(text, formatter.width, first_column, margin))
    if lines:
        _write_section(formatter, heading, "\n".join(lines))


def _fill_paragraphs(text: str, width: int) -> str:
    return "\n\n".join(_fill(paragraph, width, _INDENT, _INDENT) for paragraph in text.split("\n\n"))


def _fill(text: str, width: int, first_indent: str, indent: str) -> str:
    """Wrap the text only at spaces. click would also break a name such as `--time-limit` at its hyphen."""
    return textwrap.fill(
        " ".join(text.split()),
        width,
        initial_indent=first_indent,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )
