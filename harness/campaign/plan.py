"""The plan of a campaign: what to run, how much of it, what to keep, and what must hold.

Validated by pydantic, which reports all mistakes at once; `splitbrain campaign --schema` prints its JSON schema.
"""

from __future__ import annotations

import math
import re
from typing import Annotated, Any, Literal

from msgspec.structs import replace
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    GetCoreSchemaHandler,
    GetJsonSchemaHandler,
    PositiveInt,
    create_model,
    field_validator,
    model_validator,
)
from pydantic_core.core_schema import CoreSchema, no_info_after_validator_function

from splitbrain.harness.campaign.thresholds import parse_threshold
from splitbrain.harness.environments.existing_hosts import EXISTING
from splitbrain.harness.environments.ssh.hosts import EXAMPLE
from splitbrain.harness.escape import short
from splitbrain.harness.options import MIXED_RATES, MOST_SECONDS, OPTIONS, Option, Options, either, number_or_word
from splitbrain.harness.test import MAX_OPERATIONS, MAX_SEED

NONE = "none"
"""The value of an axis, such as `mutant`, that leaves the option out."""

MOST_RUNS = 1_000_000
"""Per campaign. Jobs and rows are kept in memory: a million jobs take 180 MB, as many rows 2 GB (measured)."""


MOST_PLANNED = 10_000_000_000_000
"""Operations per campaign: ten million per run, for a million runs."""


class _Checked:
    """Validates one value of an axis by the table of options, and describes it in the JSON schema."""

    def __init__(self, option: Option) -> None:
        self._option = option

    def __get_pydantic_core_schema__(self, source: object, handler: GetCoreSchemaHandler) -> CoreSchema:
        return no_info_after_validator_function(self._checked, handler(source))

    def __get_pydantic_json_schema__(self, core: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        return {**handler(core), **self._bounds()}

    def _bounds(self) -> dict[str, Any]:
        if self._option.choices:
            return {"enum": list(self._option.choices)}
        if self._option.kind is str:
            return {}
        least = {"exclusiveMinimum": 0} if self._option.least is None else {"minimum": self._option.least}
        word = {} if self._option.word is None else {"pattern": f"^{self._option.word}$"}
        return {**least, "maximum": self._option.most, **word}

    def _checked(self, value: object) -> object:
        if (problem := self._option.problem(value)) is not None:
            raise ValueError(problem)
        return value


def _threshold(value: str) -> str:
    parse_threshold(value)
    return value


def _kept(value: object) -> object:
    if isinstance(value, str) and re.fullmatch(r"[0-9]{1,18}", value):
        return int(value)
    if value in ("all", "failures") or (isinstance(value, int) and 0 <= value <= MAX_SEED):
        return value
    raise ValueError(f"must be all, failures, or the number of runs to keep in full, not {short(repr(value))}")


def _listed(value: object) -> object:
    return value if isinstance(value, list) else [value]


class _OneOrMany:
    """Says in the JSON schema of a list that a single value may stand alone, and that values are unique."""

    def __get_pydantic_json_schema__(self, core: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        array = handler(core)
        return {"anyOf": [array["items"], {**array, "uniqueItems": True}]}


def _no_duplicates(values: list[object]) -> list[object]:
    repeated = [value for value in dict.fromkeys(values) if values.count(value) > 1]
    if repeated:
        raise ValueError(f"{short(', '.join(map(str, repeated)))} duplicate value")
    return values


Positive = Annotated[float, Field(gt=0, lt=math.inf)]
Duration = Annotated[float, Field(gt=0, le=MOST_SECONDS)]
Number = Annotated[int, Field(gt=0, le=MAX_SEED)]
Least = Annotated[int, Field(ge=0, le=MAX_SEED)]
Share = Annotated[float, Field(ge=0, le=1)]
Text = Annotated[
    str,
    BeforeValidator(lambda value: str(value) if isinstance(value, int) else value, json_schema_input_type=str | int),
]
_AXIS = (BeforeValidator(_listed), AfterValidator(_no_duplicates), Field(min_length=1), _OneOrMany())


class _Strict(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)

    @field_validator("*", mode="before")
    @classmethod
    def _no_truth_values(cls, value: object) -> object:
        """Refuse true and false, which pydantic would accept as numbers."""
        found = next((item for item in (value if isinstance(value, list) else [value]) if isinstance(item, bool)), None)
        if found is not None:
            raise ValueError(f"{str(found).lower()} is a boolean; give a number or a string")
        return value


def _value(option: Option) -> object:
    """Return the type of one value of an option."""
    if option.word is not None:
        return Annotated[float | str, BeforeValidator(number_or_word), _Checked(option)]
    return Annotated[Text if option.kind is str else option.kind, _Checked(option)]


def _axis(option: Option) -> tuple[object, list[object]]:
    """Return the type and the default of an axis: a list of values, or a single one."""
    if option.default is None:
        option = replace(option, choices=(NONE, *option.choices) if option.choices else (), default=NONE)
    return Annotated[list[_value(option)], *_AXIS], [option.default]  # type: ignore[misc]


_ROWS: dict[str, Any] = {
    **{name: _axis(option) for name, option in OPTIONS.items() if option.axis},
    "env": _axis(replace(OPTIONS["env"], default="sim")),
}
_Axes: Any = create_model("_Axes", __base__=_Strict, **_ROWS)


class Axes(_Axes):  # type: ignore[misc]  # its fields are rows of the table of options
    """The axes in the table of options. Every combination of their values is a cell."""


_SEEDS = {"count": "integer", "range": "string", "fresh": "integer"}
"""The settings of `seeds`, of which exactly one is given, and its JSON type."""


class Seeds(_Strict):
    """The seeds of every cell: exactly one of these."""

    model_config = ConfigDict(
        json_schema_extra={
            "oneOf": [{"required": [name], "properties": {name: {"type": kind}}} for name, kind in _SEEDS.items()]
        }
    )

    count: PositiveInt | None = None
    """The seeds 1, 2, 3 and so on."""
    range: str | None = None
    """A range such as `1..100`, both ends included."""
    fresh: PositiveInt | None = None
    """The number of seeds to draw and record when the campaign starts; earlier failures are run again first."""

    @model_validator(mode="after")
    def _exactly_one(self) -> Seeds:
        given = [name for name in _SEEDS if getattr(self, name) is not None]
        if len(given) != 1:
            raise ValueError(f"give exactly one of {', '.join(_SEEDS)}, not {' and '.join(given) or 'none'}")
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


class Budget(_Strict):
    """When to start no more runs. Current runs are finished."""

    wall_s: Duration | None = None
    runs: Number | None = None


class Limits(_Strict):
    """The limits of each run. `wall_s` defaults to the time limit of the test plus five minutes."""

    wall_s: Duration | None = None
    memory_mb: Annotated[int, Field(ge=256, le=1 << 30)] = 8192


class Keep(_Strict):
    """What to keep of valid runs: `all`, `failures` (only their results), or the number of runs to keep in full."""

    valid: Annotated[Literal["all", "failures"] | Least, BeforeValidator(_kept)] = "failures"
    disk_mb: Positive | None = None
    """Megabytes; beyond them, the oldest valid runs are pruned."""


class StoreBudget(_Strict):
    """The limits of the whole store: the age of campaigns and runs in days, and megabytes for all of them."""

    days: Positive | None = None
    disk_mb: Positive | None = None

    @property
    def is_bounded(self) -> bool:
        return self.days is not None or self.disk_mb is not None


class Shrink(_Strict):
    """CPU seconds for shrinking new failures, all together; 0 switches it off."""

    budget_s: Annotated[float, Field(ge=0, le=MOST_SECONDS)] = 60.0


class Coverage(_Strict):
    """What runs must have exercised to pass the gate."""

    faults: Least = 1
    """How often each kind of fault in a cell must have been proven to take place there."""
    operations: Least = 1
    leader_changes: Least = 0
    minority_leader_cuts: Least = 0
    majority_leader_cuts: Least = 0


class Gate(_Strict):
    """What must hold for the runs. Rates are fractions: 0.01 is one in a hundred."""

    max_rate: Annotated[float, Field(gt=0, lt=1)] | None = None
    """The failure rate that the evidence must rule out."""
    confidence: Annotated[float, Field(gt=0, lt=1)] = 0.95
    max_unknown: Share = 0.05
    max_inconclusive: Share = 0.1
    coverage: Coverage = Coverage()
    thresholds: list[Annotated[str, AfterValidator(_threshold)]] = []


class Plan(_Strict):
    """The plan of a campaign."""

    name: Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9_.-]{0,62}$")] = "campaign"
    axes: Axes = Axes()
    seeds: Seeds
    hosts: str | None = None
    """The machines for `ssh` or `attach`, as for `splitbrain run`: a file or a list."""
    sim_rate: Literal["mixed"] | None = None
    """The rate of simulated cells, while `axes.rate` is at its default."""
    time_limit_s: Duration = Options().time_limit
    budget: Budget = Budget()
    limits: Limits = Limits()
    jobs: Annotated[int, Field(gt=0, le=10_000)] = 1
    keep: Keep = Keep()
    store: StoreBudget = Field(default=StoreBudget(), exclude=True)
    """Never recorded with a campaign: that may be copied to another store, of which it must delete nothing."""
    shrink: Shrink = Shrink()
    gate: Gate = Gate()

    @model_validator(mode="after")
    def _hosts_if_needed(self) -> Plan:
        if self.has_machines != (self.hosts is not None):
            needless = f"only {either(EXISTING)} has machines; omit it"
            wrong = needless if self.hosts else f"missing; for example hosts = {EXAMPLE!r}"
            raise ValueError(f"hosts: {wrong}, or choose other environments")
        return self

    @model_validator(mode="after")
    def _not_too_many(self) -> Plan:
        cells = math.prod(len(values) for _, values in self.axes)
        if cells * self.seeds.number > MOST_RUNS:
            many = f"{cells} cells with {self.seeds.number} seeds are more than {MOST_RUNS} runs"
            fewer = f"give at most {max(MOST_RUNS // cells, 1)} seeds, or use several campaigns"
            raise ValueError(f"seeds: {many}; {fewer}")
        return self

    @model_validator(mode="after")
    def _not_too_much(self) -> Plan:
        rates = [max(MIXED_RATES) if isinstance(rate, str) else rate for rate in self.axes.rate]
        fastest = max(rates) * self.time_limit_s
        if fastest > MAX_OPERATIONS:
            each = f"{max(rates):g} operations per second for {self.time_limit_s:g} s"
            raise ValueError(f"axes.rate: {each} are {fastest:.3g}, and a run can have at most {MAX_OPERATIONS:g}")
        others = math.prod(len(values) for name, values in self.axes if name != "rate")
        total = others * self.seeds.number * sum(rates) * self.time_limit_s
        if total > MOST_PLANNED:
            raise ValueError(
                f"seeds: the plan has {total:.3g} operations, and a campaign can have at most {MOST_PLANNED:g}; "
                "give fewer seeds, cells or seconds, or a lower rate"
            )
        return self

    @property
    def has_machines(self) -> bool:
        """Whether some runs use machines that exist already."""
        return any(env in EXISTING for env in self.axes.env)

    @property
    def at_a_time(self) -> int:
        """The number of simultaneous runs. With machines it is 1, whatever `jobs` says, since these are not shared."""
        return 1 if self.has_machines else self.jobs

    @property
    def run_wall_s(self) -> float:
        """The most seconds that a run may take."""
        return self.limits.wall_s or self.time_limit_s + 300.0
