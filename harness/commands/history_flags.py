"""The flags with which `check` and `report` are told what a file of another program means."""

from collections.abc import Sequence
from typing import Annotated, TypeVar

from splitbrain.checkers import formats
from splitbrain.checkers.formats.detect import FORMATS
from splitbrain.checkers.formats.fields import ROLES
from splitbrain.harness.commands.console.arguments import Flag
from splitbrain.harness.errors import UsageError

Choice = TypeVar("Choice", bound=str)

Model = Annotated[str, Flag(help="The specification; auto uses the only one that fits.")]
Isolation = Annotated[str | None, Flag(help="The level for transactions; by default strict-serializable.")]
Format = Annotated[str, Flag("--format", help="jsonl, json, csv, edn, history-txt, jepsen-log; auto: by content.")]
Init = Annotated[str, Flag(help="The initial value as JSON or EDN, a map of them by key, or unknown.")]
FailedCas = Annotated[str, Flag(help="observe or ignore; auto: depends on the format.")]
NilRead = Annotated[str, Flag(help="value or unknown: what a successful read of nil means.")]
Keyed = Annotated[str, Flag(help="yes or no: whether values are [key value].")]
Order = Annotated[str, Flag(help="file or time: what orders events; auto: time for joined logs.")]
Fields = Annotated[list[str] | None, Flag("--field", help="What a field is called, such as result=got.")]
TruncatedTail = Annotated[str, Flag(help="error or drop: an incomplete last line.")]


def conventions_of(
    form: str, failed_cas: str, nil_read: str, truncated_tail: str, keyed: str, order: str, fields: Sequence[str]
) -> formats.Conventions:
    """Return the options that say how to read files. Raises UsageError for an unknown choice."""
    return formats.Conventions(
        form=one_of("--format", form, "auto", *FORMATS),
        failed_cas=one_of("--failed-cas", failed_cas, "auto", "observe", "ignore"),
        nil_read=one_of("--nil-read", nil_read, "value", "unknown"),
        truncated_tail=one_of("--truncated-tail", truncated_tail, "error", "drop"),
        keyed=one_of("--keyed", keyed, "auto", "yes", "no"),
        order=one_of("--order", order, "auto", "file", "time"),
        fields=dict(map(_field, fields)),
    )


def _field(given: str) -> tuple[str, str]:
    role, _, name = given.partition("=")
    if role not in ROLES or not name:
        raise UsageError(f"--field {given}: expected ROLE=NAME, where ROLE is one of {', '.join(ROLES)}")
    return role, name.removeprefix(":")


def require_level(isolation: str | None) -> None:
    if isolation is not None:
        from splitbrain.checkers.transactions.levels import LEVELS

        one_of("--isolation", isolation, *(level.name for level in LEVELS))


def one_of(option: str, given: str, *choices: Choice) -> Choice:
    for choice in choices:
        if given == choice:
            return choice
    raise UsageError(f"{option} {given}: expected one of {', '.join(choices)}")
