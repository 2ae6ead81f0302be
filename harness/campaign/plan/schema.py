"""The plan of a campaign: what to run, how much of it, which files to keep, and the requirements of its gate.

The plan is validated by pydantic, which reports all errors at once. `splitbrain campaign --schema` prints its JSON
schema.
"""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Annotated, Any, Literal, Self

from msgspec.structs import replace
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    GetCoreSchemaHandler,
    GetJsonSchemaHandler,
    PlainSerializer,
    PositiveInt,
    StrictBool,
    ValidationInfo,
    ValidatorFunctionWrapHandler,
    WrapValidator,
    create_model,
    field_validator,
    model_validator,
)
from pydantic_core.core_schema import CoreSchema, no_info_after_validator_function

from splitbrain.harness.campaign.plan.thresholds import parse_threshold
from splitbrain.harness.definition.options import (
    MAX_SECONDS,
    MIXED_RATES,
    OPTIONS,
    PLAN_KEYS,
    Option,
    Options,
    declare,
    join_alternatives,
    parse_number_or_word,
)
from splitbrain.harness.definition.test import MAX_OPERATIONS, MAX_SEED
from splitbrain.harness.environments.hosts import EXISTING_HOST_ENVIRONMENTS
from splitbrain.harness.environments.ssh.hosts import EXAMPLE
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.option import DEFAULT, is_exploring, list_adapter_faults, parse_nemesis
from splitbrain.harness.nodes.timeouts import Timeouts
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems import SYSTEMS

NONE = "none"
"""The value of an axis, such as `mutant`, that leaves the option out."""

MAX_RUNS = 1_000_000
"""Per campaign. Jobs and rows are kept in memory: a million jobs take 180 MB, as many rows 2 GB (measured)."""


MAX_PLANNED_OPERATIONS = 10_000_000_000_000
"""Operations per campaign: ten million per run, for a million runs."""


class _OptionValidator:
    """A pydantic annotation that validates an axis value against `OPTIONS` and adds its bounds to the JSON schema."""

    def __init__(self, option: Option) -> None:
        self._option = option

    def __get_pydantic_core_schema__(self, source: object, handler: GetCoreSchemaHandler) -> CoreSchema:
        return no_info_after_validator_function(self._validate, handler(source))

    def __get_pydantic_json_schema__(self, core: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        return {**handler(core), **self._build_schema_constraints()}

    def _build_schema_constraints(self) -> dict[str, Any]:
        """Return the JSON Schema keywords for the option's choices or range."""
        if self._option.choices:
            return {"enum": list(self._option.choices)}
        if self._option.kind is str:
            return {}
        minimum = {"exclusiveMinimum": 0} if self._option.minimum is None else {"minimum": self._option.minimum}
        word = {} if self._option.word is None else {"pattern": f"^{self._option.word}$"}
        return {**minimum, "maximum": self._option.maximum, **word}

    def _validate(self, value: object) -> object:
        """Return the value unchanged. Raises `ValueError` if the option does not accept it."""
        if (problem := self._option.find_problem(value)) is not None:
            raise ValueError(problem)
        return value


def _validate_threshold(value: str) -> str:
    parse_threshold(value)
    return value


def _parse_keep(value: object) -> object:
    """Return `all`, `failures`, or a number of runs as an integer. Raises `ValueError` for anything else."""
    if isinstance(value, str) and re.fullmatch(r"[0-9]{1,18}", value):
        return int(value)
    if value in ("all", "failures") or (isinstance(value, int) and 0 <= value <= MAX_SEED):
        return value
    raise ValueError(f"must be all, failures, or the number of runs to keep in full, not {short(repr(value))}")


def _wrap_in_list(value: object) -> object:
    return value if isinstance(value, list) else [value]


class _OneOrMany:
    """A pydantic annotation whose JSON schema allows either a single value or a list of unique values."""

    def __get_pydantic_json_schema__(self, core: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        array = handler(core)
        return {"anyOf": [array["items"], {**array, "uniqueItems": True}]}


def _reject_duplicates(values: list[object]) -> list[object]:
    repeated = [value for value in dict.fromkeys(values) if values.count(value) > 1]
    if repeated:
        raise ValueError(f"{short(', '.join(map(str, repeated)))} duplicate value")
    return values


Positive = Annotated[float, Field(gt=0, lt=math.inf)]
Duration = Annotated[float, Field(gt=0, le=MAX_SECONDS)]
PositiveCount = Annotated[int, Field(gt=0, le=MAX_SEED)]
NonNegativeInt = Annotated[int, Field(ge=0, le=MAX_SEED)]
Fraction = Annotated[float, Field(ge=0, le=1)]
Text = Annotated[
    str,
    BeforeValidator(lambda value: str(value) if isinstance(value, int) else value, json_schema_input_type=str | int),
]
_AXIS_ANNOTATIONS = (
    BeforeValidator(_wrap_in_list),
    AfterValidator(_reject_duplicates),
    Field(min_length=1),
    _OneOrMany(),
)


class _StrictModel(BaseModel):
    """A table of a plan that refuses unknown settings, and booleans in place of numbers."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    @field_validator("*", mode="before")
    @classmethod
    def _reject_booleans(cls, value: object, field: ValidationInfo) -> object:
        """Refuse true and false, which pydantic would accept as numbers."""
        if cls.model_fields[str(field.field_name)].annotation is bool:
            return value
        boolean = next(
            (item for item in (value if isinstance(value, list) else [value]) if isinstance(item, bool)), None
        )
        if boolean is not None:
            raise ValueError(f"{str(boolean).lower()} is a boolean; give a number or a string")
        return value


def _build_value_type(option: Option) -> Any:  # noqa: ANN401 - a type that is made at run time
    """Return the type of one value of an option."""
    if option.word is not None:
        return Annotated[float | str, BeforeValidator(parse_number_or_word), _OptionValidator(option)]
    return Annotated[Text if option.kind is str else option.kind, _OptionValidator(option)]


def _accept_none(value: object, validate: ValidatorFunctionWrapHandler) -> object:
    return value if value == NONE else validate(value)


def _build_axis_field(option: Option) -> tuple[object, list[object]]:
    """Return the type and the default of an axis: a list of values, or a single one."""
    if option.default is None:
        option = replace(option, choices=(NONE, *option.choices) if option.choices else (), default=NONE)
    kind = _build_value_type(option)
    if option.default == NONE and option.kind is not str:
        # A union would report each wrong number twice: as out of range, and as different from `NONE`.
        validator = WrapValidator(_accept_none, json_schema_input_type=kind | Literal["none"])
        kind = Annotated[kind, validator, PlainSerializer(lambda value: value)]
    return Annotated[list[kind], *_AXIS_ANNOTATIONS], [option.default]  # type: ignore[valid-type]


def _build_key_field(option: Option) -> tuple[object, object]:
    """Return the type and the default of a key that sets an option for all runs."""
    if option.kind is bool:
        return StrictBool, False
    kind = Duration if option.name in Timeouts._fields else _build_value_type(option)
    return kind | None, None


_AXIS_FIELDS: dict[str, Any] = {
    **{name: _build_axis_field(option) for name, option in OPTIONS.items() if option.axis},
    "env": _build_axis_field(replace(OPTIONS["env"], default="sim")),
    "nemesis": _build_axis_field(replace(OPTIONS["nemesis"], default=DEFAULT)),
}
OPTIONAL_AXES = frozenset(name for name, (_, default) in _AXIS_FIELDS.items() if default == [NONE])
"""The axes on which `NONE` leaves the option out."""
_Axes: Any = create_model("_Axes", __base__=_StrictModel, **_AXIS_FIELDS)


def _add_compose_axis(schema: dict[str, Any]) -> None:
    schema["properties"]["compose"] = {"anyOf": schema["properties"]["system"]["anyOf"], "title": "Compose"}


class Axes(_Axes):  # type: ignore[misc]  # its fields are generated from `OPTIONS`
    """The axes in the table of options. Every combination of their values is a cell."""

    # `load_plan` renames `compose` to `system`.
    model_config = ConfigDict(json_schema_extra=_add_compose_axis)

    @model_validator(mode="after")
    def _reject_unknown_faults(self) -> Self:
        """Check the names of faults here, unless an adapter may define them. Those are checked once it is loaded."""
        if not all(system in SYSTEMS for system in self.system):
            return self
        for text in self.nemesis:
            try:
                custom = [fault for system in self.system for fault in list_adapter_faults(SYSTEMS[system])]
                parse_nemesis(text, 1.0, custom)
            except UsageError as error:
                raise ValueError(str(error).replace("--nemesis ", "nemesis ")) from None
        return self


_SEED_SETTINGS = {"count": "integer", "range": "string", "fresh": "integer"}
"""The JSON type of each setting of `seeds`. Exactly one of the settings must be given."""


class Seeds(_StrictModel):
    """The seeds of every cell: exactly one of these."""

    model_config = ConfigDict(
        json_schema_extra={
            "oneOf": [
                {"required": [name], "properties": {name: {"type": kind}}} for name, kind in _SEED_SETTINGS.items()
            ]
        }
    )

    count: PositiveInt | None = None
    """The seeds 1, 2, 3 and so on."""
    range: str | None = None
    """A range such as `1..100`, both ends included."""
    fresh: PositiveInt | None = None
    """The number of seeds to draw and record when the campaign starts; earlier failures are run again first."""

    @model_validator(mode="after")
    def _require_exactly_one(self) -> Seeds:
        """Raise `ValueError` unless exactly one way to choose seeds is set, or if the range is malformed."""
        present = [name for name in _SEED_SETTINGS if getattr(self, name) is not None]
        if len(present) != 1:
            raise ValueError(f"give exactly one of {', '.join(_SEED_SETTINGS)}, not {' and '.join(present) or 'none'}")
        if self.range is not None:
            self.bounds()
        return self

    def bounds(self) -> tuple[int, int]:
        """Return the first and the last seed of the range. Raises ValueError if it is not one."""
        match = re.fullmatch(r"([0-9]{1,40})\.\.([0-9]{1,40})", self.range or "")
        if match is None or int(match[1]) > int(match[2]):
            raise ValueError(f"range {short(self.range or '')}: must be FIRST..LAST, such as 1..100")
        if int(match[2]) > MAX_SEED:
            raise ValueError(f"range {self.range}: must be at most {MAX_SEED}")
        return int(match[1]), int(match[2])

    @property
    def number(self) -> int:
        """The number of seeds."""
        first, last = self.bounds() if self.range is not None else (1, self.count or self.fresh or 0)
        return last - first + 1


class Budget(_StrictModel):
    """The limits after which a campaign starts no more runs. Current runs are finished."""

    wall_s: Duration | None = None
    runs: PositiveCount | None = None
    until_all_hit: StrictBool = False
    """Stop once every cell has had all profiles of `explore`, and every crash point that its runs saw was hit."""


class Limits(_StrictModel):
    """The limits of each run. `wall_s` defaults to the time limit plus five minutes, and more for a slow system."""

    wall_s: Duration | None = None
    memory_mb: Annotated[int, Field(ge=256, le=1 << 30)] = 8192


class Keep(_StrictModel):
    """The files to keep of valid runs: `all`, `failures` (only their results), or a number of runs to keep in full."""

    valid: Annotated[Literal["all", "failures"] | NonNegativeInt, BeforeValidator(_parse_keep)] = "failures"
    disk_mb: Positive | None = None
    """Megabytes; beyond them, the oldest valid runs are pruned."""


class StoreBudget(_StrictModel):
    """The limits of the store: the age of campaigns in days, and megabytes for the whole store.

    A plan prunes only its own campaigns, and never the only record of a failure.
    """

    days: Positive | None = None
    disk_mb: Positive | None = None

    @property
    def is_bounded(self) -> bool:
        """Whether there is a limit on age or on disk space."""
        return self.days is not None or self.disk_mb is not None


class Shrink(_StrictModel):
    """The time for shrinking new failures, all together; 0 switches it off."""

    budget_s: Annotated[float, Field(ge=0, le=MAX_SECONDS)] = 60.0
    """CPU seconds in the simulator, for simulated runs and for the built-in Raft."""
    wall_s: Annotated[float, Field(ge=0, le=MAX_SECONDS)] = 0.0
    """Seconds for all other runs, on fresh clusters."""


class Coverage(_StrictModel):
    """The minimum counts of what runs must have exercised to pass the gate."""

    faults: NonNegativeInt = 1
    """How often each kind of fault in a cell must have been proven to take place there."""
    operations: NonNegativeInt = 1
    leader_changes: NonNegativeInt = 0
    """Elections won, including the first of each run; failovers for a system that does not log its elections."""
    minority_leader_cuts: NonNegativeInt = 0
    majority_leader_cuts: NonNegativeInt = 0
    failovers: NonNegativeInt = 0
    """How often another node took over as the leader."""
    points_hit: NonNegativeInt = 0
    """Distinct crash points at which a node was crashed, or got an I/O error."""
    renames_and_deletions: NonNegativeInt = 0
    """Distinct crash points seen that rename or delete a file."""


class Gate(_StrictModel):
    """The conditions that the runs must meet. Rates are fractions: 0.01 is one in a hundred."""

    max_rate: Annotated[float, Field(gt=0, lt=1)] | None = None
    """The failure rate that the evidence must rule out."""
    confidence: Annotated[float, Field(gt=0, lt=1)] = 0.95
    max_unknown: Fraction = 0.05
    max_inconclusive: Fraction = 0.1
    coverage: Coverage = Coverage()
    thresholds: list[Annotated[str, AfterValidator(_validate_threshold)]] = []
    fail_on_warnings: Literal["none", "damage", "all"] | None = None
    """Which warnings fail the gate unless the baseline accepts them: none, those that may mean damage, or all. Without
    this setting, a new warning that may mean damage leaves the gate undecided.
    """


def _add_revision_key(schema: dict[str, Any]) -> None:
    option = OPTIONS["revision"]
    bounds = {"minimum": option.minimum, "maximum": option.maximum}
    schema["properties"]["revision"] = {"type": "integer", **bounds, "title": "Revision"}


class Plan(_StrictModel):
    """The plan of a campaign."""

    # `load_plan` moves the key `revision` to the axes.
    model_config = ConfigDict(json_schema_extra=_add_revision_key)

    name: Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9_.-]{0,62}$")] = "campaign"
    axes: Axes = Axes()
    seeds: Seeds
    hosts: str | None = None
    """The machines for `ssh` or `attach`, as for `splitbrain run`: a file or a list."""
    sim_rate: Literal["mixed"] | None = None
    """The rate of simulated cells, while `axes.rate` is at its default."""
    time_limit_s: Duration = Options().time_limit
    declare(vars(), {key: _build_key_field(OPTIONS[name]) for name, key in PLAN_KEYS.items()})
    if TYPE_CHECKING:  # one of the declared fields
        client: str | None = None
        look_for: str | None = None
    budget: Budget = Budget()
    limits: Limits = Limits()
    jobs: Annotated[int, Field(gt=0, le=10_000)] = 1
    keep: Keep = Keep()
    store: StoreBudget = Field(default=StoreBudget(), exclude=True)
    """Never recorded with a campaign, which may be copied to another store and must not cause deletions there."""
    shrink: Shrink = Shrink()
    gate: Gate = Gate()

    @model_validator(mode="after")
    def _validate_hosts(self) -> Plan:
        """Raise `ValueError` unless `hosts` is set exactly when an environment uses existing hosts."""
        if self.uses_existing_hosts != (self.hosts is not None):
            unused = f"only {join_alternatives(EXISTING_HOST_ENVIRONMENTS)} has machines; omit it"
            problem = unused if self.hosts else f"missing; for example hosts = {EXAMPLE!r}"
            raise ValueError(f"hosts: {problem}, or choose other environments")
        return self

    @model_validator(mode="after")
    def _validate_run_count(self) -> Plan:
        """Raise `ValueError` if the plan has more than `MAX_RUNS` runs."""
        cells = math.prod(len(values) for _, values in self.axes)
        if cells * self.seeds.number > MAX_RUNS:
            problem = f"{cells} cells with {self.seeds.number} seeds are more than {MAX_RUNS} runs"
            hint = f"give at most {max(MAX_RUNS // cells, 1)} seeds, or use several campaigns"
            raise ValueError(f"seeds: {problem}; {hint}")
        return self

    @model_validator(mode="after")
    def _validate_operation_count(self) -> Plan:
        """Raise `ValueError` if one run, or the whole campaign, would have too many operations."""
        rates = [max(MIXED_RATES) if isinstance(rate, str) else rate for rate in self.axes.rate]
        max_operations = max(rates) * self.time_limit_s
        if max_operations > MAX_OPERATIONS:
            load = f"{max(rates):g} operations per second for {self.time_limit_s:g} s"
            raise ValueError(
                f"axes.rate: {load} are {max_operations:.3g}, and a run can have at most {MAX_OPERATIONS:g}"
            )
        other_combinations = math.prod(len(values) for name, values in self.axes if name != "rate")
        total = other_combinations * self.seeds.number * sum(rates) * self.time_limit_s
        if total > MAX_PLANNED_OPERATIONS:
            raise ValueError(
                f"seeds: the plan has {total:.3g} operations, "
                f"and a campaign can have at most {MAX_PLANNED_OPERATIONS:g}; "
                "give fewer seeds, cells or seconds, or a lower rate"
            )
        return self

    @property
    def names_faults(self) -> bool:
        """Whether the user gave the axis `nemesis`. A recorded plan always has it, so ask its `Definition` instead."""
        return "nemesis" in self.axes.model_fields_set

    @property
    def explores(self) -> bool:
        """Whether any cell has `--nemesis explore`."""
        return any(map(is_exploring, self.axes.nemesis))

    @property
    def open_axes(self) -> set[str]:
        """The axes that the user has left to the profiles of `--nemesis explore`."""
        return {"rate", "concurrency"} - self.axes.model_fields_set if self.explores else set()

    @property
    def has_open_time_limit(self) -> bool:
        """Whether the user has left it to the profiles of `--nemesis explore` to exceed the default time limit."""
        return self.explores and "time_limit_s" not in self.model_fields_set

    def to_record(self) -> dict[str, Any]:
        """Return the plan as a campaign stores it: with all defaults spelled out, except those that are open."""
        # These settings are stored only if they are used.
        unused_budget = set() if self.budget.until_all_hit else {"until_all_hit"}
        unused_axes = {"revision"} if self.axes.revision == [NONE] else set()
        record = self.model_dump(mode="json", exclude={"axes": self.open_axes | unused_axes, "budget": unused_budget})
        if self.has_open_time_limit:
            del record["time_limit_s"]
        return record

    @property
    def uses_existing_hosts(self) -> bool:
        """Whether any runs use existing hosts (`ssh` or `attach`)."""
        return any(env in EXISTING_HOST_ENVIRONMENTS for env in self.axes.env)

    @property
    def parallelism(self) -> int:
        """The number of parallel runs: `jobs`, or 1 with existing hosts, which runs cannot share."""
        return 1 if self.uses_existing_hosts else self.jobs

    def choose_run_wall_s(self, added_wait_s: float) -> float:
        """Return the wall-clock limit of a run that may wait `added_wait_s` longer than usual for its system."""
        return self.limits.wall_s or self.time_limit_s + 300.0 + added_wait_s
