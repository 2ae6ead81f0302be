"""Command-line parameters made from the table of options (`harness.options`)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import wraps
from inspect import Parameter, signature
from typing import Annotated, Any, TypeVar

from splitbrain.harness import options
from splitbrain.harness.commands.console.arguments import Flag
from splitbrain.harness.options import OPTIONS, either

_MOST_LISTED = 6
"""Choices that the help text names; of more than that it gives an example."""

Parameters = Mapping[str, Parameter]

T = TypeVar("T")


def one_value_each() -> Parameters:
    """Return a parameter for every option, with its default."""
    return {
        name: _parameter(
            option, options.number_or_word if option.word else option.kind | None, option.default, _help(option)
        )
        for name, option in OPTIONS.items()
    }


def axes() -> Parameters:
    """Return a parameter for every axis of a campaign: several values separated by commas, or one value each time."""
    return {
        name: _parameter(option, list[str] | None if option.has_commas else str | None, None, _help(option))
        for name, option in OPTIONS.items()
        if option.axis
    }


def fields_of(kind: type) -> Parameters:
    """Return a parameter for each field of a dataclass whose fields are declared as flags."""
    return signature(kind, eval_str=True).parameters


def picked(kind: type[T], given: Mapping[str, Any]) -> T:
    """Return the dataclass, made from those of the given values that are its fields."""
    return kind(**{name: given[name] for name in fields_of(kind)})


def expanded(parameters: Parameters) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return a decorator that puts `parameters` in the place of a command's first one, which receives their values."""

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        @wraps(command)
        def expanded_command(**arguments: object) -> None:
            command({name: arguments.pop(name) for name in parameters}, **arguments)

        shape = signature(command, eval_str=True)
        own = list(shape.parameters.values())[1:]
        expanded_command.__signature__ = shape.replace(parameters=[*parameters.values(), *own])  # type: ignore[attr-defined]  # the command is made from it
        return expanded_command

    return decorate


def _parameter(option: options.Option, kind: object, default: object, text: str) -> Parameter:
    annotation = Annotated[kind, Flag(option.flag, help=text)]  # type: ignore[valid-type]  # made at run time
    return Parameter(option.name, Parameter.KEYWORD_ONLY, default=default, annotation=annotation)


def _help(option: options.Option) -> str:
    choices = f": {either(option.choices)}" if 0 < len(option.choices) <= _MOST_LISTED else ""
    where = f" ({either(option.environments)} only)" if option.environments else ""
    return f"{option.help}{choices}{where}."
