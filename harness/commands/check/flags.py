"""The options that `check` and `report` share, and their validation.

The file of `--mapping` holds the options that say how to read a history. Its keys are the options' names.
"""

import dataclasses
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Annotated, Any, TypeVar, get_args

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers import Budget, ModelError, formats, models
from splitbrain.checkers.formats.detect import FORMATS
from splitbrain.checkers.formats.mapping.conventions import TIME_ZONE
from splitbrain.checkers.formats.mapping.fields import ROLES
from splitbrain.checkers.formats.mapping.leases import LEASE_UNITS, TIME_UNITS, parse_length
from splitbrain.checkers.history.limits import DEFAULT_LIMITS, FileLimits
from splitbrain.checkers.inference.check import AUTO
from splitbrain.checkers.inference.initial import InitialValue, parse_initial_value
from splitbrain.checkers.inference.updates import MEANINGS
from splitbrain.checkers.linearizability.dispatch import ENGINES
from splitbrain.checkers.models.properties import CONSISTENCIES, RELAXATIONS
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.errors import UsageError
from splitbrain.harness.outputs import GRAPH, require_replaceable

Choice = TypeVar("Choice", bound=str)
Several = list[str] | None
MAX_NESTING = 10_000

MAX_BYTES = 1 << 20


@dataclasses.dataclass(repr=False, eq=False)
class CheckFlags:
    """The options as they were typed."""

    model: Annotated[
        str,
        Flag(
            metavar="MODEL",
            group=Group.CHECK,
            help="The model to check against, such as register, cas-register, kv, set, queue, lock or list-append. "
            "With auto, splitbrain infers the model from the operations.",
        ),
    ] = AUTO
    isolation: Annotated[
        str | None,
        Flag(
            metavar="LEVEL",
            group=Group.CHECK,
            help="The isolation level of transactions, by its name in Elle, such as serializable, snapshot-isolation "
            "or read-committed. The default is the level that the run was checked at, or else "
            "strict-serializable.",
        ),
    ] = None
    consistency: Annotated[
        str | None,
        Flag(
            metavar="PROMISE",
            group=Group.CHECK,
            help="What the system promises: linearizable, or eventual, with which only the final reads must be up to "
            "date. For watches, give redelivers, session-scans, or both with a comma.",
        ),
    ] = None
    negative_balances: Annotated[
        bool, Flag(group=Group.CHECK_DETAILS, help="Let the accounts of a bank be overdrawn.")
    ] = False
    form: Annotated[
        str,
        Flag(
            "--format",
            metavar="FORMAT",
            group=Group.CHECK,
            help="The format of the file: jsonl, json, csv, edn, history-txt or jepsen-log. With auto, splitbrain "
            "detects the format from the content.",
        ),
    ] = AUTO
    init: Annotated[
        str,
        Flag(
            metavar="VALUE",
            group=Group.CHECK,
            help="The initial value of every key, as JSON or EDN. A map gives each key its own value, and leaves the "
            "other keys empty. The word unknown lets each key start with any value, in kv and in the models of "
            "single registers.",
        ),
    ] = "null"
    failed_cas: Annotated[
        str,
        Flag(
            metavar="MODE",
            group=Group.FORMAT,
            help="What a failed compare-and-set means: observe (it shows that the register did not hold the expected "
            "value) or ignore. With auto, the format decides. In jsonl, json and csv, a failed cas is an "
            "observation if it has the field `actual`, or the error or status `mismatch`. In edn and "
            "history-txt, it is ignored. In jepsen-log, it is an observation only in a line without an error "
            "that begins like `INFO jepsen.util -`, as Jepsen's lines did in 2015.",
        ),
    ] = AUTO
    nil_read: Annotated[
        str,
        Flag(
            metavar="MODE",
            group=Group.FORMAT,
            help="What a read of nil means: value (the register was empty) or unknown (it matches any state).",
        ),
    ] = "value"
    keyed: Annotated[
        str,
        Flag(
            metavar="MODE",
            group=Group.FORMAT,
            help="Whether each value is [key value], as in Jepsen tests with several keys: yes or no. With auto, the "
            "invocations of the reads decide.",
        ),
    ] = AUTO
    order: Annotated[
        str,
        Flag(
            metavar="MODE",
            group=Group.FORMAT,
            help="How to order the events: file (by index, or else by line) or time (by timestamp). With auto, the "
            "order of the file counts, unless the file seems to join the logs of several processes. If the "
            "timestamps contradict the lines in another way, auto checks both orders, and gives no verdict if "
            "the results differ. Beware that clock skew between machines can make a correct system look wrong.",
        ),
    ] = AUTO
    fields: Annotated[
        Several,
        Flag(
            "--field",
            metavar="STANDARD=NAME",
            group=Group.MAPPING,
            help="Say which field of your log holds a standard field, such as process, f, key, value, result, type, "
            "start or end. For example, result=got says that the field `got` holds the result, and f=Input.Op or "
            "key=args.0 names a nested field. With key=bucket,name, two fields together are the key. With "
            "cas=old,new, two fields hold the values of a cas. With result=got,swapped, the result of a cas is "
            "in the second field. With id=request, that field matches each invocation with its completion. "
            "With status=reply, that field gives the outcome of a return, or of an operation whose type is a success.",
        ),
    ] = None
    renames: Annotated[
        Several,
        Flag(
            "--rename",
            metavar="OLD=NEW",
            group=Group.MAPPING,
            help="Rename an operation, as in fetch=read or 0=get. With the new name invoke, ok, fail or info, rename "
            "an outcome, as in no=fail, or null=info for an empty outcome.",
        ),
    ] = None
    results: Annotated[
        Several,
        Flag(
            "--result",
            metavar="NAME=MEANING",
            group=Group.MAPPING,
            help="Say what an update returns, as in put=previous. The meanings are previous (the value before the "
            "update), current (the value afterwards), absent (true if the key or element did not exist before), "
            "present (true if it did exist), size (the length or the number of elements afterwards), status "
            "(whether the update took effect) and ignore (something that cannot be checked, such as an ID). Most "
            "meanings need the general search, which is slower.",
        ),
    ] = None
    empty: Annotated[
        str | None,
        Flag(
            metavar="VALUE",
            group=Group.MAPPING,
            help="The value that your system returns for an empty queue or a missing key, such as -1, if it is not "
            "null. Writing this value then deletes a register.",
        ),
    ] = None
    ignore: Annotated[
        Several,
        Flag(
            metavar="NAMES",
            group=Group.MAPPING,
            help="Fields of your log that do not matter, separated by commas. A valid verdict says nothing about "
            "ignored fields.",
        ),
    ] = None
    strict: Annotated[
        bool,
        Flag(
            group=Group.MAPPING,
            help="Reject a log with a field whose meaning is unknown, unless --ignore lists that field. Use this "
            "option in CI.",
        ),
    ] = False
    numbers: Annotated[
        str,
        Flag(
            metavar="MODE",
            group=Group.FORMAT,
            help="How to compare numbers in CSV cells: numeric (1.1 equals 1.10) or text (they differ). With auto, "
            "the command asks you to choose if the verdict depends on the choice.",
        ),
    ] = AUTO
    time_zone: Annotated[
        str | None,
        Flag(metavar="ZONE", group=Group.FORMAT, help="The time zone of dates that have none, such as UTC or +02:00."),
    ] = None
    lease: Annotated[
        str | None,
        Flag(
            metavar="LENGTH",
            group=Group.LEASES,
            help="The length of a lock's lease or of a key's time to live, such as 10s, if the history does not state "
            "it. With 0, any lease may end at any time.",
        ),
    ] = None
    lease_unit: Annotated[
        str | None,
        Flag(
            metavar="UNIT",
            group=Group.LEASES,
            help="The unit of a field such as ttl that holds the length of leases: h, m, s, ms, us or ns.",
        ),
    ] = None
    lease_margin: Annotated[
        str | None,
        Flag(
            metavar="LENGTH",
            group=Group.LEASES,
            help="How much earlier a lease may end because clocks differ, such as 1s. The default is the margin of "
            "the run, or else 2 % of the lease's length.",
        ),
    ] = None
    time_unit: Annotated[
        str | None,
        Flag(
            metavar="UNIT",
            group=Group.LEASES,
            help="The unit of times that are plain numbers: s, ms, us or ns. Only the check of leases needs the unit.",
        ),
    ] = None
    mapping: Annotated[
        Path | None,
        Flag(
            metavar="FILE",
            group=Group.CHECK,
            help="A TOML or JSON file that says how to read your own log. Its keys are the names of options, without "
            "the leading dashes: field, rename, result, ignore, strict, empty, numbers, format, failed-cas, "
            "nil-read, keyed, order, time-zone, lease, lease-unit, lease-margin and time-unit. The command line "
            "takes precedence.",
        ),
    ] = None
    engine: Annotated[
        str,
        Flag(
            metavar="ENGINE",
            group=Group.CHECK_DETAILS,
            help="The algorithm that checks linearizability: auto, register (for registers with unique values), "
            "search (for any model) or reference (the Wing-Gong search).",
        ),
    ] = AUTO
    time_limit: Annotated[
        float | None,
        Flag(
            metavar="SECONDS",
            group=Group.CHECK,
            help="The time for reading and checking each file, after which its verdict is unknown.",
        ),
    ] = None
    memory_limit: Annotated[
        int | None,
        Flag(
            metavar="BYTES",
            group=Group.FILE_LIMITS,
            help="The memory for checking each file, beyond which its verdict is unknown.",
        ),
    ] = None
    max_line: Annotated[
        int, Flag(metavar="BYTES", group=Group.FILE_LIMITS, help="Refuse a file that has a longer line.")
    ] = DEFAULT_LIMITS.line_bytes
    max_nesting: Annotated[
        int, Flag(group=Group.FILE_LIMITS, help="Refuse a file whose values are nested more deeply.")
    ] = DEFAULT_LIMITS.nesting
    max_ratio: Annotated[
        int, Flag(group=Group.FILE_LIMITS, help="Refuse a compressed file that expands by a larger factor.")
    ] = DEFAULT_LIMITS.ratio
    all_keys: Annotated[
        bool,
        Flag(
            "--all",
            group=Group.CHECK,
            help="Do not stop at the first violation: check every key, and show every anomaly.",
        ),
    ] = False
    explain: Annotated[
        bool,
        Flag(
            group=Group.CHECK_DETAILS,
            help="For a valid history, say whether each indeterminate update must, may or cannot have taken effect. "
            "This does not work for transactions or leases.",
        ),
    ] = False
    linearization: Annotated[
        bool,
        Flag(
            group=Group.CHECK_DETAILS,
            help="List the operations of a valid history in a legal order, except for operations that had no effect "
            "and revealed nothing.",
        ),
    ] = False
    graph: Annotated[
        Path | None, Flag(metavar="FILE", group=Group.CHECK, help="Draw the first violation to this file, as SVG.")
    ] = None
    truncated_tail: Annotated[
        str,
        Flag(
            metavar="MODE",
            group=Group.FORMAT,
            help="What to do with an incomplete last line, as a killed run may leave: error (refuse the file) or drop "
            "(ignore the line). Files in edn, json and csv must be repaired by hand.",
        ),
    ] = "error"
    invariants: Annotated[
        bool,
        Flag(
            group=Group.CHECK_DETAILS,
            help="Instead of a history, check Raft's invariants in the traces DIR/NODE/trace.jsonl, where DIR is the "
            "given path.",
        ),
    ] = False
    as_json: Annotated[bool, Flag("--json", group=Group.OUTPUT, help="Print only the result, as one JSON object.")] = (
        False
    )

    def list_given(self) -> Iterator[list[str]]:
        """Yield the words of each option that differs from its default."""
        for field in dataclasses.fields(self):
            value = getattr(self, field.name)
            flag = get_args(field.type)[1].flag or f"--{field.name.replace('_', '-')}"
            if isinstance(value, list):
                yield from ([flag, str(item)] for item in value)
            elif value != field.default:
                yield [flag] if value is True else [flag, str(value)]


# These name code, so unlike `CheckFlags` they cannot come from a mapping file.
WorkloadFlag = Annotated[
    str | None,
    Flag(
        metavar="WORKLOAD",
        group=Group.CHECK_DETAILS,
        help="Use this workload's check instead of a model: a name from `splitbrain workloads`, or "
        "file.py[:Class]. Without this option, a run of your own workload is checked against a guessed "
        "model, which may be weaker.",
    ),
]
SystemFlag = Annotated[
    str | None,
    Flag(
        metavar="SYSTEM",
        group=Group.CHECK_DETAILS,
        help="With --workload: your adapter, if the run had one. The check takes the adapter's attribute "
        "`versions` from it.",
    ),
]
MODEL_OPTIONS = ("--model", "--init", "--engine", "--result", "--negative-balances", "--explain", "--linearization")


class CheckOptions(Struct, frozen=True):
    """The validated options. `flags` has the options that need no parsing."""

    flags: CheckFlags
    conventions: formats.Conventions
    initial: InitialValue
    results: dict[str, str]
    budget: Budget
    limits: FileLimits
    workload: str | None = None
    system: str | None = None
    lease_margin_ns: int | None = None


def parse_flags(flags: CheckFlags) -> CheckOptions:
    """Validate the options before any history is read. Raises UsageError or ModelError."""
    flags = flags if flags.mapping is None else _merge_mapping(flags, flags.mapping)
    if flags.model != AUTO:
        models.get(flags.model)
    require_choice("--engine", flags.engine, *ENGINES)
    if flags.time_limit is not None and not flags.time_limit > 0:  # also rejects nan
        raise UsageError(f"--time-limit {flags.time_limit:g}: expected a number of seconds above 0")
    if flags.memory_limit is not None and flags.memory_limit <= 0:
        raise UsageError(f"--memory-limit {flags.memory_limit}: expected a number of bytes above 0")
    if flags.isolation is not None:
        flags = dataclasses.replace(flags, isolation=flags.isolation.removeprefix(":"))
    _require_level(flags.isolation)
    if flags.consistency is not None:
        consistency = ",".join(sorted(flags.consistency.replace("_", "-").split(",")))
        require_choice("--consistency", consistency, *CONSISTENCIES, *RELAXATIONS)
        flags = dataclasses.replace(flags, consistency=consistency)
    if flags.graph is not None and (flags.graph.is_dir() or not flags.graph.parent.is_dir()):
        raise UsageError(f"--graph {flags.graph}: expected a file in an existing directory")
    if flags.graph is not None:
        require_replaceable(flags.graph, GRAPH, "--graph")
    results = _parse_pairs("--result", flags.results, "NAME=MEANING")
    for f, meaning in results.items():
        if meaning not in MEANINGS:
            raise UsageError(f"--result {f}={meaning}: expected one of the meanings {', '.join(MEANINGS)}")
    limits = _parse_limits(flags)
    budget = Budget(seconds=flags.time_limit, bytes=flags.memory_limit)
    conventions = _parse_conventions(flags)
    initial = parse_initial_value(flags.init, limits)
    margin_ns = _parse_length("--lease-margin", flags.lease_margin)
    return CheckOptions(flags, conventions, initial, results, budget, limits, lease_margin_ns=margin_ns)


def _parse_length(option: str, text: str | None) -> int | None:
    """Return the length in nanoseconds, if the option is given. Raises `UsageError`."""
    length_ns = None if text is None else parse_length(text)
    if text is not None and length_ns is None:
        raise UsageError(f"{option} {text}: expected a length with a unit, such as 10s or 500ms")
    return length_ns


def _merge_mapping(flags: CheckFlags, path: Path) -> CheckFlags:
    """Return the options together with the options in the mapping file. The command line takes precedence."""
    merged = _read_mapping(path)
    defaults = CheckFlags()
    roles = {_split_field(argument)[0] for argument in flags.fields or ()}
    merged["fields"] = [argument for argument in merged["fields"] if _split_field(argument)[0] not in roles]
    for name, value in merged.items():
        given = getattr(flags, name)
        if isinstance(value, list):
            merged[name] = [*value, *(given or ())]
        elif given != getattr(defaults, name):
            merged[name] = given
    return dataclasses.replace(flags, **merged)


def _parse_limits(flags: CheckFlags) -> FileLimits:
    """Return the limits on input files. Raises `UsageError` if one is out of range."""
    for option, value in (("line", flags.max_line), ("nesting", flags.max_nesting), ("ratio", flags.max_ratio)):
        if value <= 0:
            raise UsageError(f"--max-{option} {value}: expected a number above 0")
    if flags.max_nesting > MAX_NESTING:
        raise UsageError(f"--max-nesting {flags.max_nesting}: the limit is {MAX_NESTING:,}")
    return FileLimits(line_bytes=flags.max_line, nesting=flags.max_nesting, ratio=flags.max_ratio)


def _parse_conventions(flags: CheckFlags) -> formats.Conventions:
    """Return the options that say how to read files. Raises UsageError."""
    if flags.time_zone is not None and not re.fullmatch(TIME_ZONE, flags.time_zone):
        raise UsageError(f"--time-zone {flags.time_zone}: expected UTC, or an offset such as +02:00")
    _parse_length("--lease", flags.lease)
    return formats.Conventions(
        form=require_choice("--format", flags.form, "auto", *FORMATS),
        failed_cas=require_choice("--failed-cas", flags.failed_cas, "auto", "observe", "ignore"),
        nil_read=require_choice("--nil-read", flags.nil_read, "value", "unknown"),
        truncated_tail=require_choice("--truncated-tail", flags.truncated_tail, "error", "drop"),
        keyed=require_choice("--keyed", flags.keyed, "auto", "yes", "no"),
        order=require_choice("--order", flags.order, "auto", "file", "time"),
        fields=_parse_fields(flags.fields or ()),
        renames=_parse_pairs("--rename", flags.renames, "OLD=NEW"),
        ignore=tuple(_list_names(flags.ignore or ())),
        strict=flags.strict,
        empty=flags.empty,
        numbers=require_choice("--numbers", flags.numbers, "auto", "numeric", "text"),
        time_zone=flags.time_zone or "",
        lease=flags.lease,
        lease_unit=None if flags.lease_unit is None else require_choice("--lease-unit", flags.lease_unit, *LEASE_UNITS),
        time_unit=None if flags.time_unit is None else require_choice("--time-unit", flags.time_unit, *TIME_UNITS),
    )


def _list_names(arguments: Iterable[str]) -> Iterator[str]:
    """Yield the names between commas, without leading colons. A whole argument may be a name with a comma."""
    for argument in arguments:
        yield from dict.fromkeys(name.removeprefix(":") for name in (*argument.split(","), argument))


def _split_field(argument: str) -> tuple[str, str]:
    """Split `STANDARD=NAME`, dropping the colons of keywords. Two names for `value` mean the fields of a cas."""
    role, _, name = argument.partition("=")
    name = ",".join(part.removeprefix(":") for part in name.split(","))
    return "cas" if role == "value" and name.count(",") == 1 else role, name


def _parse_fields(arguments: Iterable[str]) -> dict[str, str]:
    """Return the log's name for each standard field. A repeated `key` or `cas` adds a field. Raises `UsageError`."""
    fields: dict[str, str] = {}
    for argument in arguments:
        role, name = _split_field(argument)
        if role not in ROLES or not all(name.split(",")):
            standard_fields = ", ".join(ROLES)
            raise UsageError(f"--field {argument}: expected STANDARD=NAME, where STANDARD is one of {standard_fields}")
        fields[role] = f"{fields[role]},{name}" if role in ("key", "cas") and role in fields else name
    if fields.get("result", "").count(",") > 1:
        raise UsageError(f"--field result={fields['result']}: expected one field, and perhaps a second one for cas")
    if fields.get("cas", ",").count(",") != 1:
        raise UsageError(f"--field cas={fields['cas']}: expected two fields, as in cas=OLD,NEW")
    return fields


def _parse_pairs(option: str, arguments: Several, form: str) -> dict[str, str]:
    """Parse arguments such as `a=b` or `a=b,c=d`, dropping the colons of keywords. Raises `UsageError`."""
    pairs = {}
    for argument in arguments or ():
        for pair in argument.split(","):
            left, _, right = (part.removeprefix(":") for part in pair.partition("="))
            if not (left and right):
                raise UsageError(f"{option} {argument}: expected {form}")
            pairs[left] = right
    return pairs


def _require_level(isolation: str | None) -> None:
    """Raise `UsageError` unless `isolation` is None or the name of an isolation level."""
    if isolation is not None:
        from splitbrain.checkers.transactions.levels import LEVELS, parse_level

        try:
            parse_level(isolation)
        except ModelError:
            names = ", ".join(level.name for level in LEVELS)
            raise UsageError(f"--isolation {isolation}: expected one of {names}, or another of Elle's names") from None


def require_choice(option: str, value: str, *choices: Choice) -> Choice:
    """Return the choice that equals `value`. Raises `UsageError` if there is none."""
    for choice in choices:
        if value == choice:
            return choice
    raise UsageError(f"{option} {value}: expected one of {', '.join(choices)}")


class MappingFile(msgspec.Struct, forbid_unknown_fields=True, rename="kebab"):
    """The options, under the names that they have in `CheckFlags`."""

    fields: dict[str, str | list[str]] = msgspec.field(name="field", default_factory=dict)
    renames: dict[str, str] = msgspec.field(name="rename", default_factory=dict)
    results: dict[str, str] = msgspec.field(name="result", default_factory=dict)
    ignore: list[str] = []
    strict: bool | None = None
    empty: str | int | float | bool | None = None
    numbers: str | None = None
    time_zone: str | None = None
    lease: str | None = None
    lease_unit: str | None = None
    lease_margin: str | None = None
    time_unit: str | None = None
    form: str | None = msgspec.field(name="format", default=None)
    failed_cas: str | None = None
    nil_read: str | None = None
    keyed: str | None = None
    order: str | None = None


def _read_mapping(path: Path) -> dict[str, Any]:
    """Return the options in a TOML or JSON file as they would be on the command line. Raises UsageError."""
    try:
        with path.open("rb") as file:
            content = file.read(MAX_BYTES + 1)
        if len(content) > MAX_BYTES:
            raise UsageError(f"--mapping {path}: more than {MAX_BYTES:,} bytes; expected a file of options")
        decode = msgspec.json.decode if content.lstrip().startswith(b"{") else msgspec.toml.decode
        mapping = decode(content, type=MappingFile)
    except OSError as error:
        raise UsageError(f"--mapping {path}: {error.strerror}") from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        keys = ", ".join(MappingFile.__struct_encode_fields__)
        raise UsageError(f"--mapping {path}: {error}; expected TOML or JSON with the keys {keys}") from None
    options = msgspec.structs.asdict(mapping)
    for name in ("fields", "renames", "results"):
        pairs = options[name].items()
        options[name] = [f"{key}={value if isinstance(value, str) else ','.join(value)}" for key, value in pairs]
    if not isinstance(mapping.empty, str | None):
        options["empty"] = msgspec.json.encode(mapping.empty).decode()
    return {name: value for name, value in options.items() if value is not None}


def add_workload(options: CheckOptions, workload: str | None, system: str | None) -> CheckOptions:
    """Return the options with `--workload` and `--system`. Raises `UsageError`."""
    reject_unused_options(options.flags, workload, system)
    return replace(options, workload=workload, system=system)


def reject_unused_options(flags: CheckFlags, workload: str | None, system: str | None) -> None:
    """Raise `UsageError` for an option that has no effect with `--workload`, or none without it."""
    if workload is None and system is not None:
        raise UsageError("--system: only for --workload; add that, or omit it")
    if workload is None:
        return
    for option, *_ in flags.list_given():
        if option in (*MODEL_OPTIONS, "--invariants"):
            raise UsageError(f"{option}: not for --workload, which has its own check; omit one of them")
