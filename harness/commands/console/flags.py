"""Command-line parameters made from the table of options (`harness.definition.options`)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from inspect import Parameter, signature
from typing import Annotated, Any, TypeVar, get_args

import click
from click.core import ParameterSource

from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.definition import options
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.options import OPTIONS, join_alternatives

_MAX_LISTED_CHOICES = 6
"""The help text lists an option's choices only if there are at most this many."""

Parameters = Mapping[str, Parameter]

T = TypeVar("T")

ComposeFlag = Annotated[
    str | None,
    Flag(
        "--compose",
        metavar="FILE",
        group=Group.COMMON,
        help="A Compose file to test, in place of --system. Repeat the option to merge several files.",
    ),
]

# A stored run is untrusted, so the commands that repeat a run take its code from these options instead.
RecordedSystemFlag = Annotated[
    str | None,
    Flag(
        metavar="SYSTEM",
        group=Group.COMMON,
        help="Your adapter, if the run had one. You must name it again, because splitbrain never runs code that "
        "only a stored run names.",
    ),
]
RecordedWorkloadFlag = Annotated[
    str | None,
    Flag(
        metavar="WORKLOAD",
        group=Group.COMMON,
        help="Your own workload, if the run had one. You must name it again too.",
    ),
]


def option_parameters() -> Parameters:
    """Return a parameter for every option, with its default."""
    return {
        name: _build_parameter(
            option,
            options.parse_number_or_word if option.word else option.kind | None,
            option.default,
            _format_help(option),
        )
        for name, option in OPTIONS.items()
    }


def option_fields(names: Iterable[str]) -> options.Fields:
    """Return the flags of these options as fields of a dataclass."""
    parameters = option_parameters()
    return {name: (parameters[name].annotation, parameters[name].default) for name in names}


def axis_parameters() -> Parameters:
    """Return a parameter for every axis of a campaign: several values separated by commas, or one value each time."""
    return {
        name: _build_parameter(
            option, list[str] | None if option.has_commas else str | None, None, _format_help(option)
        )
        for name, option in OPTIONS.items()
        if option.axis
    }


def dataclass_parameters(cls: type) -> Parameters:
    """Return a parameter for each field of a dataclass whose fields are declared as flags."""
    return signature(cls, eval_str=True).parameters


def hide_from_help(parameters: Parameters) -> Parameters:
    """Return the same flags, which the help leaves out. The command's description must say where they are listed."""
    hidden = {}
    for name, parameter in parameters.items():
        value_type, flag = get_args(parameter.annotation)
        hidden[name] = parameter.replace(annotation=Annotated[value_type, flag._replace(is_hidden=True)])
    return hidden


def build_dataclass(cls: type[T], values: Mapping[str, Any]) -> T:
    """Return the dataclass, made from the values whose names are its fields."""
    return cls(**{name: values[name] for name in dataclass_parameters(cls)})


def with_parameters(parameters: Parameters) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return a decorator that replaces a command's first parameter with `parameters`.

    The command receives their values as a dict in that first parameter.
    """

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @wraps(command)
        def expanded_command(**arguments: object) -> None:
            command({name: arguments.pop(name) for name in parameters}, **arguments)

        command_signature = signature(command, eval_str=True)
        own_parameters = list(command_signature.parameters.values())[1:]
        expanded_command.__signature__ = command_signature.replace(parameters=[*parameters.values(), *own_parameters])  # type: ignore[attr-defined]  # the command is made from it
        return expanded_command

    return decorate


def select_given(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of the current command's parameters that the user gave, even if they equal the default."""
    context = click.get_current_context()
    return {
        name: value
        for name, value in values.items()
        if context.get_parameter_source(name) is not ParameterSource.DEFAULT
    }


def _build_parameter(option: options.Option, kind: object, default: object, text: str) -> Parameter:
    """Return a keyword-only parameter of type `kind` that becomes the option's flag, with `text` as its help."""
    metavar = option.metavar or ("N" if option.kind is int else None)  # an axis of integers is parsed as a string
    flag = Flag(option.flag, help=text, metavar=metavar, group=option.group)
    annotation = Annotated[kind, flag]  # type: ignore[valid-type]  # made at run time
    return Parameter(option.name, Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


def _format_help(option: options.Option) -> str:
    sentences = [option.help]
    if 0 < len(option.choices) <= _MAX_LISTED_CHOICES:
        sentences.append(f"Choose {join_alternatives(option.choices)}")
    if option.environments:
        sentences.append(f"This option applies only to --env {join_alternatives(option.environments)}")
    return f"{'. '.join(sentences)}."
