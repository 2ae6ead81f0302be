"""The page of the files that splitbrain stores, from the docstrings of their structs and of each field.

A list in a docstring becomes a table. An item is either ``- NAME: MEANING``, or ``- NAME`` with one nested item
``- COLUMN: TEXT`` for each further column. `released_fields.toml` says which release has added each field.
"""

from __future__ import annotations

import inspect
import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import NamedTuple, get_args

import msgspec
from msgspec import inspect as types
from msgspec.structs import FieldInfo

from reference.api import Definition, find_definition, find_members, list_definitions, parse_module
from reference.markdown import escape, format_anchor, format_page, format_table, wrap
from splitbrain.harness.definition.options import OPTIONS, Settings
from splitbrain.harness.definition.test import TIMEOUT_FIELDS
from splitbrain.harness.version import VERSION

RELEASED_FIELDS = Path(__file__).with_name("released_fields.toml")
CURRENT_RELEASE = ".".join(VERSION.split(".")[:3])

INTRODUCTION = """\
This page describes the files that splitbrain stores, for programs that read them. Most programs need only
[`results.json`](#resultsjson). The other files are listed under [The files of a run](#the-files-of-a-run) and
[The files of a campaign](#the-files-of-a-campaign).

A format can gain fields, and [old files stay readable](../compatibility.md). The column "since" names the release that
added a field or a file. It is empty if every file has the field. Your program should also accept names of checks,
faults, operations, steps, causes and warnings that it does not know.

An *optional* field can also be absent from a current file: either it does not apply, or its value would be null, false,
zero or empty. A *map* is a JSON object whose keys are names, such as the names of nodes. A field whose name ends in
`_s`, `_ms` or `_ns` is in seconds, milliseconds or nanoseconds."""


class Section(NamedTuple):
    """A heading, and the docstring that fills it. `source` is `MODULE`, or `MODULE:NAME` of a definition in the module.

    The source of a struct gives a table of its fields. The source of a constant gives a table of the block of
    constants that it begins, and the source of a union gives a table of its members. Any other docstring is shown
    without its first paragraph, which is about the code.

    `columns` are the heads of the columns that the docstring's list does not name. If the section `tracks_releases`,
    the names in that list are marked with their release, as fields always are.
    """

    heading: str
    source: str
    columns: tuple[str, ...] = ("name", "meaning")
    tracks_releases: bool = False

    @property
    def title(self) -> str:
        return self.heading.lstrip("# ")

    @property
    def module(self) -> str:
        return f"splitbrain.{self.source.partition(':')[0]}"

    @property
    def name(self) -> str:
        return self.source.partition(":")[2]

    @property
    def target(self) -> object:
        """The value that the source names, if it names a definition at the top of its module."""
        return getattr(import_module(self.module), self.name, None)

    @property
    def struct(self) -> type[msgspec.Struct] | None:
        target = self.target
        return target if isinstance(target, type) and issubclass(target, msgspec.Struct) else None


SECTIONS = (
    Section("## results.json", "harness.checks.results:Results"),
    Section("### Checks", "harness.checks", ("name",)),
    Section("### The result of a check", "harness.checks.outcome:Check"),
    Section("### A further violation", "harness.checks.outcome:CheckFailure"),
    Section("### Isolation levels", "checkers.isolation:Isolation"),
    Section("### Warnings", "harness.gaps:derive_warnings", ("topic", "what the warning says")),
    Section("### A warning", "harness.gaps:WarningRow"),
    Section("### Faults", "harness.nemesis.impact:FaultRow"),
    Section("### Evidence", "harness.nemesis.impact:FaultRow.evidence", ("key", "meaning"), tracks_releases=True),
    Section("### The effect of a fault", "harness.nemesis.impact:Effect"),
    Section("### The crash point of a fault", "harness.environments.points:Point"),
    Section("### Exits", "harness.checks.node_exits:ExitRow"),
    Section("### Preceding faults", "harness.failures.preceding:PrecedingFaults"),
    Section("### Downtime", "harness.cluster.ledger:Downtime"),
    Section("### Causes of downtime", "harness.cluster.ledger:KILLED", ("cause", "meaning")),
    Section("### Excuses", "harness.cluster.ledger:Excuse", ("cause",)),
    Section("### A clock error", "harness.cluster.ledger:ClockError"),
    Section("### Audit", "harness.checks.audit:Audit"),
    Section("### Topology", "harness.checks.topology:Topology"),
    Section("### A row of the topology", "harness.checks.topology:Row"),
    Section("### What the audit checked", "harness.checks.obligations:Obligation"),
    Section("### Topics of the audit", "harness.checks.obligations:EVERY_KEY", ("topic", "the audit checks that")),
    Section("### Where the audit failed", "harness.checks.obligations:Evidence"),
    Section("### What was asked for", "harness.checks.exercised:Request"),
    Section("### Crash points", "harness.checks.exercised:PointRow"),
    Section("### Actions under conditions", "harness.checks.exercised:PairRow"),
    Section("### Rounds", "harness.checks.observations:Round"),
    Section("### Delays", "harness.nemesis.delays:Delay"),
    Section("### Errors of clients", "harness.checks.coverage:ErrorShare"),
    Section("### Earlier clusters", "harness.checks.results:EarlierCluster"),
    Section("### Programs", "harness.systems.program:Program"),
    Section("### Origin", "harness.nodes.runtime:Origin"),
    Section("### Spellings", "harness.definition.spellings:Spellings"),
    Section("### Places of secrets", "harness.safety.variables:Occurrence"),
    Section("## Violations", "harness.checks.outcome:AnyViolation", ("kind", "format", "meaning")),
    Section("### Counterexample", "checkers.violation:Counterexample"),
    Section("### An operation", "checkers.violation:WindowOperation"),
    Section("### A step of an order", "checkers.violation:Step"),
    Section("### An edge between values", "checkers.violation:Precedence"),
    Section("### Anomaly", "checkers.isolation:IsolationAnomaly"),
    Section("### A transaction", "checkers.isolation:Transaction"),
    Section("### A dependency", "checkers.isolation:Dependency"),
    Section("### A case", "checkers.isolation:Case"),
    Section("### Broken invariants", "harness.checks.outcome:BrokenInvariants"),
    Section("### An invariant", "harness.checks.outcome:BrokenInvariant"),
    Section("### Liveness failure", "harness.checks.outcome:LivenessViolation"),
    Section("### Other failure", "harness.checks.outcome:DescribedViolation"),
    Section("### A line of a log", "harness.checks.outcome:LogPosition"),
    Section("### Rule and detail", "harness.failures.signature:Identity"),
    Section("### Signature", "harness.failures.signature:Signature"),
    Section("## The files of a run", "harness.stored_runs", ("file", "contents"), tracks_releases=True),
    Section("## test.json", "harness.definition.test:Test"),
    Section("### A type of fault", "harness.nemesis.option:NemesisSpec"),
    Section("### A scheduled fault", "harness.nemesis.explicit_schedule:FaultWindow"),
    Section("### A scheduled operation", "harness.generator.explicit:ScheduledOperation"),
    Section("### Preset or profile", "harness.definition.presets:Variation"),
    Section("### What to explore", "harness.nemesis.option:Exploration"),
    Section("## artefact.json", "harness.stored_runs.artefact:Artefact"),
    Section("## recurrence.json", "harness.replay.proof:MeasuredRates"),
    Section("### A measured rate", "harness.replay.proof:MeasuredRate"),
    Section("### Tally", "harness.replay.recurrence:Tally"),
    Section("### Another failure", "harness.replay.recurrence:OtherFailure"),
    Section("## shrink.json", "harness.shrink.summary:Summary"),
    Section("### The size of a test", "harness.shrink.summary:Size"),
    Section("### The shrunk run", "harness.shrink.summary:SavedRun"),
    Section("### Measurement", "harness.shrink.summary:Measurement"),
    Section("### Timeline", "harness.timeline.entry:TimelineEntry"),
    Section("## crash-N.json", "harness.environments.crash_recorder:Crash"),
    Section("### A file operation", "harness.environments.crash_recorder:FileOperation"),
    Section("## The files of a campaign", "harness.campaign.directory", ("path", "contents")),
    Section("## campaign.json", "harness.campaign.directory:Definition"),
    Section("### A cell", "harness.stored_runs.jobs:Cell"),
    Section("## job.json", "harness.stored_runs.files:Assignment"),
    Section("### Turn", "harness.stored_runs.jobs:Turn"),
    Section("### The profiles of a cell", "harness.stored_runs.jobs:Rotation"),
    Section("## row.json", "harness.stored_runs.row:Row"),
    Section("### Statistics", "checkers.metrics:Statistics"),
    Section("## summary.json", "harness.campaign.summary:Summary"),
    Section("### A run in the summary", "harness.campaign.summary:RunSummary"),
    Section("### Coverage", "harness.campaign.coverage:SystemCoverage"),
    Section("### A group of warnings", "harness.campaign.warnings:WarningGroup"),
    Section("## The gate's decision", "harness.campaign.gate.decision:GateDecision"),
    Section("### A finding", "harness.campaign.gate.decision:Finding"),
    Section("### A group of failures", "harness.campaign.gate.failures:FailureGroup"),
    Section("## A baseline", "harness.campaign.gate.baseline:Baseline"),
    Section("### An accepted failure", "harness.campaign.gate.baseline:AcceptedFailure"),
    Section("### An accepted warning", "harness.campaign.gate.baseline:AcceptedWarning"),
    Section("### Scope", "harness.campaign.gate.baseline:Scope"),
)


@cache
def index_structs() -> dict[type, Section]:
    return {section.struct: section for section in SECTIONS if section.struct}


def locate_struct(struct: type) -> str:
    """Return the target of a link to the section of a struct."""
    if (section := index_structs().get(struct)) is None:
        raise LookupError(f"{struct.__name__} is stored, but has no section; add it to SECTIONS in {__name__}")
    return f"#{format_anchor(section.title)}"


def locate_union(structs: Sequence[type]) -> str:
    """Return the target of a link to the section of the union of these structs."""
    for section in SECTIONS:
        if set(get_args(section.target)) == set(structs):
            return f"#{format_anchor(section.title)}"
    raise LookupError(f"the union of {structs} is stored, but has no section; add it to SECTIONS in {__name__}")


def link_struct(struct: type) -> str:
    anchor = locate_struct(struct)
    return f"[{index_structs()[struct].title}]({anchor})"


# -- releases


@cache
def read_releases() -> dict[str, dict[str, list[str]]]:
    """Return the names that each finished release has added, by release and by the title of their section."""
    releases = tomllib.loads(RELEASED_FIELDS.read_text(encoding="utf-8"))
    return {release: {title: names.split() for title, names in added.items()} for release, added in releases.items()}


def find_release(section: Section, name: str) -> str:
    """Return the release that added the name. A name that no finished release has is new in the current release."""
    releases = (release for release, added in read_releases().items() if name in added.get(section.title, ()))
    return next(releases, CURRENT_RELEASE)


def format_since(section: Section, names: Sequence[str]) -> str:
    """Return the cell of the column "since" for a row with these names. It is empty for the first release."""
    order = [*read_releases(), CURRENT_RELEASE]
    latest = max((find_release(section, name) for name in names), key=order.index)
    return "" if latest == order[0] else latest


def list_tracked_names(section: Section) -> list[str]:
    """Return the names of the section that are marked with their release."""
    if section.struct:
        return [field.encode_name for field in list_own_fields(section.struct)]
    if not section.tracks_releases:
        return []
    rows = (row for block in list_paragraphs(section) if block.startswith("- ") for row in parse_list(block))
    return [name for row in rows for name in list_code_words(row[""])]


def format_new_names() -> str:
    """Return the table for `released_fields.toml` that records what the current release has added."""
    lines = [f'["{CURRENT_RELEASE}"]']
    for section in SECTIONS:
        names = [name for name in list_tracked_names(section) if find_release(section, name) == CURRENT_RELEASE]
        if names:
            lines.append(format_released_names(section.title, names))
    return "\n".join(lines)


def format_released_names(title: str, names: Sequence[str]) -> str:
    line = f'"{title}" = "{" ".join(names)}"'
    return line if line == wrap(line) else f'"{title}" = """\n{wrap(" ".join(names), "  ", "  ")}\n"""'


# -- docstrings


def use_json_words(docstring: str) -> str:
    """Return a docstring with JSON's word for None, and with a link for each "Title" of a section that it cites."""
    text = re.sub(r"(^|(?<=\.)\s+)None\b", r"\1Null", escape(docstring))
    text = re.sub(r"\bNone\b", "null", text)
    titles = {section.title for section in SECTIONS}

    def link_title(quoted: re.Match[str]) -> str:
        title = " ".join(quoted[1].split())
        return f"[{title}](#{format_anchor(title)})" if title in titles else quoted[0]

    return re.sub(r'"([A-Z][^"]*)"', link_title, text)


def find_source(section: Section) -> Definition:
    name, _, member = section.name.partition(".")
    if (definition := find_definition(section.module, name)) is None:
        raise LookupError(f"the section {section.title!r} is generated from {section.source}, which does not exist")
    return find_members(definition)[member] if member else definition


def list_paragraphs(section: Section) -> list[str]:
    """Return the paragraphs of the section's docstring that are meant for the page."""
    docstring = find_source(section).docstring if section.name else inspect.getdoc(import_module(section.module))
    paragraphs = (docstring or "").split("\n\n")
    return paragraphs if section.struct else paragraphs[1:]


def parse_list(block: str) -> Iterator[dict[str, str]]:
    """Yield the cells of each item of a list by column. The name has the key "", and a plain meaning the key ":"."""
    for item in re.split(r"^- ", block, flags=re.MULTILINE)[1:]:
        first, *nested = (" ".join(part.split()) for part in re.split(r"^  - ", item, flags=re.MULTILINE))
        if nested:
            yield {"": first, **dict(part.split(": ", 1) for part in nested)}
        else:
            name, meaning = first.split(": ", 1)
            yield {"": name, ":": meaning}


def list_code_words(text: str) -> list[str]:
    return re.findall(r"`([^`]+)`", text)


def format_list(section: Section, block: str) -> str:
    """Return a list of a docstring as a table."""
    items = list(parse_list(block))
    head = [*section.columns, *(column for column in items[0] if column not in ("", ":"))]
    rows = [[use_json_words(item[column]) for column in items[0]] for item in items]
    if section.tracks_releases:
        head.append("since")
        rows = [[*row, format_since(section, list_code_words(row[0]))] for row in rows]
    return format_table(head, rows)


def format_constants(section: Section) -> str:
    """Return the values and docstrings of the section's constant and of those after it, up to an empty line."""
    module = import_module(section.module)
    lines = inspect.getsource(module).splitlines()
    definitions = list(list_definitions(parse_module(section.module), section.module))
    start = [definition.name for definition in definitions].index(section.name)
    block = [definitions[start]]
    for definition in definitions[start + 1 :]:
        if not lines[definition.node.lineno - 2]:
            break
        block.append(definition)
    if missing := [constant.name for constant in block if not constant.docstring]:
        raise LookupError(f"{section.module}.{missing[0]} is stored, but has no docstring")
    rows = ((f"`{getattr(module, constant.name)}`", use_json_words(constant.docstring)) for constant in block)
    return format_table(section.columns, rows)


# -- fields

SCALARS: Mapping[type[types.Type], str] = {
    types.AnyType: "JSON value",
    types.BoolType: "boolean",
    types.CustomType: "JSON value",
    types.FloatType: "number",
    types.IntType: "integer",
    types.NoneType: "null",
    types.StrType: "string",
}
OPTION_OF_FIELD = {field: option for option, field in TIMEOUT_FIELDS.items()}


def list_alternatives(info: types.Type, suffix: str = "") -> list[str]:
    """Return the JSON types or the values that a type allows, in words. The `suffix` "s" makes each noun a plural."""
    match info:
        case types.Metadata():
            return list_alternatives(info.type, suffix)
        case types.StructType():
            return [f"[object{suffix}]({locate_struct(info.cls)})"]
        case types.CollectionType():
            return [f"list{suffix} of {format_items(info.item_type)}"]
        case types.DictType():
            return [f"map{suffix} of {format_items(info.value_type)}"]
        case types.TupleType(item_types=(first, second)):
            return [f"pair{suffix}" + (f" of {format_items(first)}" if first == second else "")]
        case types.UnionType():
            structs = [member.cls for member in info.types if isinstance(member, types.StructType)]
            if len(structs) > 1:
                return [f"[object{suffix}]({locate_union(structs)})", *["null"] * info.includes_none]
            return [text for member in info.types for text in list_alternatives(member, suffix)]
        case types.EnumType():
            return [f"`{member.value}`" for member in info.cls]
        case types.LiteralType() if isinstance(info.values[0], int):
            return [f"integer{suffix}"]
        case types.LiteralType():
            return [f"`{value}`" for value in info.values]
    return [SCALARS[type(info)] + suffix]


def join_alternatives(alternatives: Sequence[str]) -> str:
    *others, last = alternatives
    return f"{', '.join(others)} or {last}" if others else last


def format_items(info: types.Type) -> str:
    return join_alternatives(list_alternatives(info, "s"))


def find_described_base(struct: type) -> type | None:
    return next((base for base in struct.__bases__ if base in index_structs()), None)


def list_own_fields(struct: type[msgspec.Struct]) -> list[FieldInfo]:
    """Return the fields of the struct, except the fields that the section of its base class describes."""
    inherited = getattr(find_described_base(struct), "__struct_fields__", ())
    return [field for field in msgspec.structs.fields(struct) if field.name not in inherited]


def describe_field(section: Section, field: FieldInfo) -> str:
    """Return the first paragraph of the field's docstring. A field that only stores an option needs no docstring."""
    member = find_members(find_source(section)).get(field.name)
    if member is not None and member.docstring:
        return use_json_words(member.docstring.split("\n\n")[0])
    option = OPTIONS.get(OPTION_OF_FIELD.get(field.name, field.name))
    if option is not None and issubclass(section.struct or object, Settings):
        return f"The option [`{option.flag}`](commands.md#splitbrain-run)."
    raise LookupError(f"{section.source}.{field.name} is stored, but has no description; put a docstring under it")


def format_field_type(struct: type[msgspec.Struct], field: FieldInfo) -> str:
    (stored,) = (each for each in inspect_struct(struct).fields if each.name == field.name)
    alternatives = list_alternatives(stored.type)
    omits_default = struct.__struct_config__.omit_defaults and not field.required
    if omits_default and field.default is None:
        alternatives = [each for each in alternatives if each != "null"]
    text = join_alternatives(alternatives)
    return f"{text}, optional" if omits_default or field.default is msgspec.UNSET else text


@cache
def inspect_struct(struct: type[msgspec.Struct]) -> types.StructType:
    info = types.type_info(struct)
    assert isinstance(info, types.StructType)
    return info


def describe_fields(section: Section, struct: type[msgspec.Struct]) -> Iterator[str]:
    config = struct.__struct_config__
    if config.tag is not None:
        yield f"Its field `{config.tag_field}` is `{config.tag}`."
    if (base := find_described_base(struct)) is not None:
        yield f"It has the fields under {link_struct(base)}, and these fields:"
    rows = [
        (
            f"`{field.encode_name}`",
            format_field_type(struct, field),
            describe_field(section, field),
            format_since(section, [field.encode_name]),
        )
        for field in list_own_fields(struct)
    ]
    yield format_table(("field", "type", "meaning", "since"), rows)


# -- the page


def describe_union(section: Section) -> Iterator[str]:
    """Yield the docstring of a union of tagged structs, and a table of its members."""
    yield wrap(use_json_words(find_source(section).docstring))
    rows = []
    for member in get_args(section.target):
        summary = member.__doc__.partition("\n\n")[0]
        rows.append((f"`{member.__struct_config__.tag}`", link_struct(member), use_json_words(summary)))
    yield format_table(section.columns, rows)


def describe_section(section: Section) -> Iterator[str]:
    yield section.heading
    if section.name.isupper():
        yield format_constants(section)
    elif get_args(section.target):
        yield from describe_union(section)
    else:
        for block in list_paragraphs(section):
            yield format_list(section, block) if block.startswith("- ") else wrap(use_json_words(block))
        if section.struct:
            yield from describe_fields(section, section.struct)


def generate_pages() -> dict[str, str]:
    """Return the text of the page by its file name. Raises `LookupError` if something stored has no description."""
    blocks = [block for section in SECTIONS for block in describe_section(section)]
    return {"stored-files.md": format_page("Stored files", [INTRODUCTION, *blocks])}
