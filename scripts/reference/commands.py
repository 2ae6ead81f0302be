"""The page of the commands and their options, from the command-line parsers."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Iterator, Sequence
from importlib.metadata import entry_points
from pathlib import Path
from types import SimpleNamespace

import click

from reference.markdown import (
    escape,
    format_code,
    format_link,
    format_page,
    format_table,
    format_text,
    wrap,
)
from splitbrain.harness.cli import COMMANDS, build_application
from splitbrain.harness.commands.console.help import DescribedCommand, parse_description
from splitbrain.raft_impl.__main__ import _parser as build_node_parser

OPTION_HEAD = ("option", "meaning")


def format_usage(usage: str) -> str:
    """Return `A|B` as two code spans, because GitHub and MkDocs disagree on how to escape the bar in one."""
    return " or ".join(f"`{alternative}`" for alternative in usage.split("|"))


def format_option(usage: str, default: object, is_required: bool, text: str, notes: Sequence[str]) -> Sequence[str]:
    """Return the row of an option."""
    sentences = [escape(text).removesuffix(".") + "." if text else "", *notes]
    if is_required:
        sentences.append("Required.")
    elif isinstance(default, str | int | float | Path) and default is not False and default != "":
        sentences.append(f"Default: `{default}`.")
    return format_usage(usage), " ".join(sentences)


def format_click_options(parameters: Iterable[click.Parameter], context: click.Context) -> str:
    rows = []
    for option in parameters:
        if isinstance(option, click.Option):
            is_list = option.multiple and option.callback is None  # the callback makes one value of several
            default = option.default[0] if isinstance(option.default, list) and not is_list else option.default
            notes = ["May be repeated."] if is_list and "repeat" not in str(option.help).lower() else []
            metavar = "" if option.is_flag else option.make_metavar(context).removesuffix(" RANGE")
            if isinstance(option.type, click.IntRange):
                bounds = {"At least": option.type.min, "At most": option.type.max}
                notes += [f"{words} {bound}." for words, bound in bounds.items() if bound is not None]
            usage = f"{', '.join(option.opts)} {metavar}".strip()
            rows.append(format_option(usage, default, option.required, option.help or "", notes))
    return format_table(OPTION_HEAD, rows)


def format_argparse_options(actions: Iterable[argparse.Action]) -> str:
    rows = []
    for action in actions:
        if action.dest != "help":
            notes = ["May be repeated."] if isinstance(action.default, list) else []
            if action.choices:
                notes.append(f"One of {', '.join(f'`{choice}`' for choice in action.choices)}.")
            metavar = "" if action.nargs == 0 else action.metavar or action.dest.upper()
            usage = f"{', '.join(action.option_strings)} {metavar}".strip()
            rows.append(format_option(usage, action.default, action.required, action.help or "", notes))
    return format_table(OPTION_HEAD, rows)


def format_description(docstring: str) -> Iterator[str]:
    """Yield the summary, the examples and the details of a command."""
    description = parse_description(docstring)
    yield format_text(description.summary)
    yield format_code("sh", "\n".join(description.examples))
    yield format_text(description.details)


def describe_command(name: str) -> Iterator[str]:
    command = build_application([name]).commands[name]
    assert isinstance(command, DescribedCommand)
    context = click.Context(command)
    yield f"## splitbrain {name}"
    yield format_code("text", " ".join(["splitbrain", name, *command.collect_usage_pieces(context)]))
    yield from format_description(command.help or "")
    rows = ((format_usage(usage), escape(meaning)) for usage, meaning in command.argument_rows)
    yield format_table(("argument", "meaning"), rows)
    groups = command.group_options()
    for heading, options in groups.items():
        if len(groups) > 1:
            yield f"### {heading} (`{name}`)"  # with the name, since several commands have the same groups
        yield format_click_options(options, context)


def describe_commands() -> Iterator[str]:
    application = build_application([])
    yield format_code("text", "splitbrain [OPTIONS] COMMAND [ARGS]...")
    yield from format_description(application.help or "")
    summaries = ((name, application.commands[name].short_help or "") for name in COMMANDS)
    rows = ((format_link(name, f"splitbrain {name}"), escape(summary)) for name, summary in summaries)
    yield format_table(("command", "purpose"), rows)
    yield "Every command accepts `--help`. These options come before the command:"
    yield format_click_options(application.params, click.Context(application))
    yield format_text(application.epilog or "")
    for name in COMMANDS:
        yield from describe_command(name)

    plugin = argparse.ArgumentParser()
    group = SimpleNamespace(addoption=plugin.add_argument)
    entry_points(group="pytest11")["splitbrain"].load().pytest_addoption(SimpleNamespace(getgroup=lambda *_: group))
    yield "## pytest"
    yield "The [pytest plugin](../pytest.md) adds these options to `pytest`."
    yield format_argparse_options(plugin._actions)

    node = build_node_parser()
    yield f"## {node.prog}"
    yield wrap(f"{node.description} See [The Raft register service](../../raft_impl/README.md).")
    for index, options in enumerate(node._action_groups):
        yield f"### {str(options.title).capitalize()}" if index > 1 else ""  # the first two are argparse's own
        yield format_argparse_options(options._group_actions)


def generate_pages() -> dict[str, str]:
    """Return the text of the page by its file name."""
    return {"commands.md": format_page("Commands", describe_commands())}
