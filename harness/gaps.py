"""The record of something that a run did not test, and the fields of `results.json` that are derived from it.

The code that notices a gap chooses its `Effect`, and need not know where in the results the gap will appear.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from enum import Enum, auto

from msgspec import Struct
from msgspec.structs import replace

_MAX_GAPS_PER_TOPIC = 5


class Effect(Enum):
    """What a gap does to its run, and to the gate of a campaign."""

    NOTE = auto()
    """Nothing. The gap is listed in `requests` if it has a `request`, and otherwise in `skipped`."""
    WARN_IF_ALL_RUNS = auto()
    """A campaign warns if all its runs have this topic of `checks.exercised.OMISSIONS`. It is listed in `omissions`."""
    WARN = auto()
    """The run and its campaign warn. The gap is listed in `warnings`."""
    GATE_UNKNOWN = auto()
    """The gate is unknown, unless another run meets the request. The gap is listed in `requests`, as required."""
    RUN_UNKNOWN = auto()
    """The check that the topic names is unknown, unless it has found a violation. The gap is that check's reason."""
    UNTRIED = auto()
    """A failure is the cause of the gap, so the run is not fully checked. The gap is listed in `untried`."""


class Gap(Struct, frozen=True):
    """Something that a run did not test, could not confirm, or left undone.

    The `topic` names what is missing, and programs may rely on it. The `message` says why, and the `advice` what the
    user can do. If the run was asked to test the topic, `request` is the kind of that request, such as `fault`.

    A warning `may_be_damage` if the system has done something suspicious. Otherwise the run has only tested less.
    Baselines accept a warning by its `name`, which defaults to the topic, and must never change.
    """

    effect: Effect
    topic: str
    message: str
    advice: str = ""
    request: str = ""
    may_be_damage: bool = False
    name: str = ""

    def __post_init__(self) -> None:
        assert self.request or self.effect is not Effect.GATE_UNKNOWN, "the gate looks only at requests"

    def __str__(self) -> str:
        return f"{self.message}; {self.advice}" if self.advice else self.message


class WarningRow(Struct, frozen=True):
    """The first of a run's warnings that have the same name."""

    name: str
    """The name by which a baseline accepts the warning. It is the warning's topic, or it names a part of a large topic,
    as `audit: reads not tried` does.
    """
    may_be_damage: bool
    """True if the system did something suspicious, which a correct system might do too. Otherwise the warning is a
    note, and says only that the run tested less than it could.
    """
    message: str
    """What happened, or what was not tested."""
    advice: str = ""
    """What you can do about it."""


def select_gaps(gaps: Iterable[Gap], effect: Effect) -> list[Gap]:
    """Return the gaps with this effect, each once."""
    return list(dict.fromkeys(gap for gap in gaps if gap.effect is effect))


def merge_gaps(latest: Sequence[Gap], earlier: Iterable[tuple[str, Gap]]) -> list[Gap]:
    """Return the latest gaps, and then each other gap with its first place, such as `in round 2`."""
    places: dict[Gap, str] = {}
    for place, gap in earlier:
        if gap not in latest:
            places.setdefault(gap, place)
    return [*latest, *(replace(gap, message=f"{place}, {gap.message}") for gap, place in places.items())]


def derive_skipped(gaps: Iterable[Gap]) -> dict[str, str]:
    """Return the reason for each fault, kind of fault or profile that was not possible."""
    return {gap.topic: gap.message for gap in select_gaps(gaps, Effect.NOTE) if not gap.request}


def derive_omissions(gaps: Iterable[Gap]) -> dict[str, str]:
    """Return the advice for each topic that a single run may well omit."""
    return {gap.topic: gap.advice for gap in select_gaps(gaps, Effect.WARN_IF_ALL_RUNS)}


def derive_untried(gaps: Iterable[Gap]) -> list[str]:
    """Return what a failure has kept the run from checking."""
    return [gap.message for gap in select_gaps(gaps, Effect.UNTRIED)]


def derive_warnings(gaps: Iterable[Gap]) -> dict[str, str]:
    """Return one text for each topic.

    The field `warnings` of the results maps each topic to a text. Later releases may add topics. A warning about one
    round stays, even if later rounds give no reason for it.

    - `leader`: The leader never changed.
    - `files`: No file was renamed, deleted or truncated.
    - `protocol`: The requests to a helper were named only by their sizes.
    - `deletes`, `sizes`, `preload`: The run lacked deletes, large values or preloaded keys.
    - `actions`: No run of a campaign had an action, such as a compaction or a membership change.
    - `max_keys`, `may_rejoin_as_standby`: The run did not respect this attribute of the adapter.
    - `lease`: The lease was too long for a fault to outlast it.
    - `expiry`: No lease was seen to end.
    - `audit`: The audit could not confirm something.
    - `silent`: A node answered no client after the faults.
    - `members`: A membership change could not be confirmed.
    - `shutdown`: A node ignored SIGTERM.
    - `damage`: A node did not recover from a loss of data.
    - `addresses`: A node came back at another address.
    - `profile NAME`: The profile was not tested.
    - `profiles`: A campaign had no run of some profile, or left some actions uncalled.
    - `episodes`: A profile had too few episodes, or left the writes to a helper undisturbed.
    - `avoided POINT`, `missed POINT`: A crash point that had failed before was avoided, or was not reached.
    - `context`: A crash point was hit in another context than the recorded context.
    - `points`: The store could not remember the crash points.
    - `action NAME`: The action was skipped even when nothing disturbed it.
    - `avoided ACTION`, `missed ACTION`: An action that had failed before under some condition was avoided, or could not
      be repeated.
    - `failover`: The episodes did not wait for a failover.
    - `checks`, `workload`, `client`: The test does less than it could, because the custom checks, the workload or the
      client lack something.
    - `after_start`: This method of the adapter was not called, for example because the simulated Raft has no processes.
    - `project`: The Compose project has a risky setting.
    - `subnet`: The subnet of the Compose project was not free.
    - `service NAME`: Something is wrong with this helper.
    - `missing files`: The virtual machine lacks a file that a program may need.
    - `closing-faults`: A fault that `--closing-faults` names in order to read every node's copy is impossible.
    - `look-for`: The run failed, but not in the way that `--look-for` names.
    - `logs`: A part of a log could not be searched for panics.
    - `evidence`: A log or another file could not be saved.
    - `teardown`: Something could not be removed or undone.
    """
    by_topic: dict[str, list[Gap]] = {}
    for gap in select_gaps(gaps, Effect.WARN):
        by_topic.setdefault(gap.topic, []).append(gap)
    return {topic: _join(group) for topic, group in by_topic.items()}


def derive_warning_rows(gaps: Iterable[Gap]) -> list[WarningRow]:
    """Return one row for each kind of warning. A message that two kinds share is shown once."""
    rows: dict[tuple[str, bool], WarningRow] = {}
    for gap in select_gaps(gaps, Effect.WARN):
        name = gap.name or gap.topic
        is_shown = any((row.message, row.may_be_damage) == (gap.message, gap.may_be_damage) for row in rows.values())
        if not is_shown:
            rows.setdefault((name, gap.may_be_damage), WarningRow(name, gap.may_be_damage, gap.message, gap.advice))
    return list(rows.values())


def _join(gaps: Sequence[Gap]) -> str:
    """Return the first messages. Advice that applies to several messages follows only the last."""
    shown = gaps[:_MAX_GAPS_PER_TOPIC]
    last_by_advice = {gap.advice: gap for gap in shown}
    texts = [str(gap) if last_by_advice[gap.advice] is gap else gap.message for gap in shown]
    if len(shown) < len(gaps):
        texts.append(f"and {len(gaps) - len(shown)} more")
    return "; ".join(texts)
