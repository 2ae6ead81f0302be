"""Builds click commands from functions: each parameter becomes a command-line option or argument.

    def show_command(
        run: Annotated[Path, Argument(help="The directory of a run.")],
        json: Annotated[bool, Flag("--json", help="Print JSON.")] = False,
    ) -> None: ...

A parameter whose type is a dataclass stands for the options that its fields declare, so that commands can share them.

Typer reads such signatures too, but it imports pydantic, which takes longer than checking a small history.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable
from importlib import import_module
from itertools import product
from pathlib import Path
from types import NoneType
from typing import Annotated, Any, NamedTuple, get_args, get_origin

import click

from splitbrain.harness.commands.console.help import DescribedCommand, GroupedOption, Row
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.errors import needs_linux


class Flag(NamedTuple):
    """A command-line option. `flag` defaults to the parameter's name. `min` and `max` bound an integer.

    `group` is the heading under which the help lists the option, if the command has many options. `metavar` stands for
    the value in the help, as in `--wall SECONDS`; by default it is `N` for an integer.

    An option that `is_hidden` works, but the help and the reference leave it out, because another command lists it.
    """

    flag: str | None = None
    help: str = ""
    metavar: str | None = None
    min: int | None = None
    max: int | None = None
    group: Group = Group.OTHER
    is_hidden: bool = False


class Argument(NamedTuple):
    """A positional argument. It is variadic if the parameter is a list."""

    help: str = ""
    metavar: str | None = None


StoreFlag = Annotated[
    Path, Flag(metavar="DIR", group=Group.OUTPUT, help="The store: the directory that holds all runs.")
]


def build_command(function: Callable[..., None], name: str, summary: str) -> DescribedCommand:
    """Return the command that calls the function. Its help is made from the function's docstring (`console.help`).

    Ctrl-C in the function is raised as `click.Abort`, and `EOFError` as `RuntimeError`.
    """

    def call(**values: Any) -> None:  # noqa: ANN401 - they are the function's
        values = {name: list(value) if isinstance(value, tuple) else value for name, value in values.items()}
        for group_name, (group, members) in groups.items():
            values[group_name] = group(**{member.name: values.pop(member.name) for member in members})
        try:
            function(**values)
        except KeyboardInterrupt as interruption:
            raise click.Abort from interruption  # click would print an empty line first
        except EOFError as error:  # click would treat this as an interrupt too
            raise RuntimeError(repr(error)) from error

    declared = _list_parameters(function)
    groups = {
        parameter.name: (parameter.annotation, _list_parameters(parameter.annotation))
        for parameter in declared
        if get_origin(parameter.annotation) is None
    }
    parameters = [
        member
        for parameter in declared
        for member in (groups[parameter.name][1] if parameter.name in groups else [parameter])
    ]
    command = DescribedCommand(
        name,
        callback=call,
        params=[*map(_build_parameter, parameters)],
        help=inspect.getdoc(function),
        short_help=summary,
    )
    command.argument_rows = _describe_arguments(parameters)
    return command


def _list_parameters(function: Callable[..., object]) -> list[inspect.Parameter]:
    return [*inspect.signature(function, eval_str=True).parameters.values()]


def _describe_arguments(parameters: Iterable[inspect.Parameter]) -> list[Row]:
    """Return the usage and the help text of each positional argument."""
    return [
        (declared.metavar or parameter.name.upper(), declared.help)
        for parameter in parameters
        if isinstance(declared := get_args(parameter.annotation)[-1], Argument)
    ]


def _build_parameter(parameter: inspect.Parameter) -> click.Parameter:
    """Convert a parameter annotated with `Argument` or `Flag` to a click argument or option."""
    annotation, declared = get_args(parameter.annotation)
    value_type, is_list = _parse_annotation(annotation)
    required = parameter.default is parameter.empty
    default = {} if required else {"default": parameter.default}  # click treats an explicit None as a supplied value
    if isinstance(declared, Argument):
        nargs = -1 if is_list else 1
        return click.Argument(
            [parameter.name], type=value_type, nargs=nargs, required=required, metavar=declared.metavar
        )
    assert isinstance(declared, Flag)
    bounded = declared.min is not None or declared.max is not None
    is_single = not is_list and value_type is not bool  # click would silently keep the last value
    if is_single and default.get("default") is not None:
        default = {"default": [parameter.default]}
    option = GroupedOption(
        [parameter.name, declared.flag or f"--{parameter.name.replace('_', '-')}"],
        type=click.IntRange(declared.min, declared.max) if bounded else value_type,
        required=required,
        is_flag=value_type is bool or None,  # with False, click treats a value that begins with a dash as an option
        multiple=is_list or is_single,
        callback=_combine_values if is_single else None,
        help=declared.help,
        metavar=declared.metavar or ("N" if value_type is int else None),
        show_default=default.get("default") is not None,
        hidden=declared.is_hidden,
        **default,
    )
    option.group = declared.group
    return option


def _combine_values(context: click.Context, option: click.Parameter, values: tuple[Any, ...]) -> object:
    """Join the values of a repeated list. Otherwise the last value counts, as scripts expect, and a notice says so."""
    if option.name == "compose" and values:  # as with -f; in a campaign, each value may list alternatives
        return ",".join(map(":".join, product(*(value.split(",") for value in values))))
    kept = values[-1:]
    if option.name == "tuning" and values:
        values = tuple(",".join(values).split(","))
        kept = tuple({setting.partition("=")[0]: setting for setting in values}.values())
    elif option.name in ("nemesis", "report", "verdict") and not {"", "none"} & {*values}:
        kept = tuple(dict.fromkeys(values))
    dropped = ", ".join(str(value) for value in values if value not in kept)  # in a namespace, the parent has said it
    if dropped and (needs_linux() or not import_module("splitbrain.harness.environments.local.namespaces").is_inside()):
        Terminal().say(f"{option.opts[0]}: {dropped} is replaced by a later value")
    return ",".join(kept) if len(kept) > 1 else next(iter(kept), None)


def _parse_annotation(annotation: object) -> tuple[Any, bool]:
    """Return the type of one value, and whether there may be many: `str` and True for `list[str] | None`."""
    if get_origin(annotation) is list:
        return _parse_annotation(get_args(annotation)[0])[0], True
    members = [member for member in get_args(annotation) if member is not NoneType]
    if members:
        return _parse_annotation(members[0])
    return click.Path(path_type=Path) if annotation is Path else annotation, False
