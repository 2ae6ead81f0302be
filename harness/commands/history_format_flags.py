"""The flags of `check` and `report` that say how to interpret a history file written by another program."""

from collections.abc import Sequence
from typing import Annotated, TypeVar

from splitbrain.checkers import formats
from splitbrain.checkers.formats.detect import FORMATS
from splitbrain.checkers.formats.field_mapping import ROLES
from splitbrain.harness.commands.console.click_from_signature import Flag
from splitbrain.harness.errors import UsageError

Choice = TypeVar("Choice", bound=str)

Model = Annotated[str, Flag(help="The model to check against; auto infers it from the operations.")]
Isolation = Annotated[str | None, Flag(help="Isolation level of transactions; default: strict-serializable.")]
Format = Annotated[str, Flag("--format", help="jsonl, json, csv, edn, history-txt or jepsen-log; auto detects it.")]
Init = Annotated[str, Flag(help="Initial value as JSON or EDN, a map from keys to values, or unknown.")]
FailedCas = Annotated[str, Flag(help="observe (a failed cas saw another value) or ignore; auto: by format.")]
NilRead = Annotated[str, Flag(help="value or unknown: what a successful read of nil means.")]
Keyed = Annotated[str, Flag(help="yes or no: whether values are [key value].")]
Order = Annotated[str, Flag(help="Order events by file or time; auto: time for concatenated logs.")]
Fields = Annotated[list[str] | None, Flag("--field", help="Map a role to a field name, such as result=got.")]
TruncatedTail = Annotated[str, Flag(help="error or drop: how to treat an incomplete last line.")]


def parse_conventions(
    form: str, failed_cas: str, nil_read: str, truncated_tail: str, keyed: str, order: str, fields: Sequence[str]
) -> formats.Conventions:
    """Return the options that say how to read files. Raises UsageError for an unknown choice."""
    return formats.Conventions(
        form=require_choice("--format", form, "auto", *FORMATS),
        failed_cas=require_choice("--failed-cas", failed_cas, "auto", "observe", "ignore"),
        nil_read=require_choice("--nil-read", nil_read, "value", "unknown"),
        truncated_tail=require_choice("--truncated-tail", truncated_tail, "error", "drop"),
        keyed=require_choice("--keyed", keyed, "auto", "yes", "no"),
        order=require_choice("--order", order, "auto", "file", "time"),
        fields=dict(map(_parse_field, fields)),
    )


def _parse_field(argument: str) -> tuple[str, str]:
    """Parse `ROLE=NAME` from `--field` into (role, name), without a leading colon in the name. Raises `UsageError`."""
    role, _, name = argument.partition("=")
    if role not in ROLES or not name:
        raise UsageError(f"--field {argument}: expected ROLE=NAME, where ROLE is one of {', '.join(ROLES)}")
    return role, name.removeprefix(":")


def require_level(isolation: str | None) -> None:
    """Raise `UsageError` unless `isolation` is None or the name of an isolation level."""
    if isolation is not None:
        from splitbrain.checkers.transactions.levels import LEVELS

        require_choice("--isolation", isolation, *(level.name for level in LEVELS))


def require_choice(option: str, value: str, *choices: Choice) -> Choice:
    """Return the choice that equals `value`. Raises `UsageError` if there is none."""
    for choice in choices:
        if value == choice:
            return choice
    raise UsageError(f"{option} {value}: expected one of {', '.join(choices)}")
