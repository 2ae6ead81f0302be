"""The smoke test step that starts further clusters with the adapter's stress settings, as `--nemesis explore` will."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from random import Random

from msgspec.structs import replace

from splitbrain.harness.definition.options import RANDOM_TUNING
from splitbrain.harness.definition.test import Test, format_tuning, merge_settings
from splitbrain.harness.errors import UsageError
from splitbrain.harness.smoke_test.runner import STEPS, Finding, Step, StepOutcome
from splitbrain.harness.systems.faults import list_stress_values
from splitbrain.harness.systems.support import declares

Settings = Mapping[str, str | int]

TryCluster = Callable[[Test, Sequence[Step]], str | None]
"""Runs the steps on a new cluster, and returns why one has failed, or None."""

_NAME = "stress"
_REPEATED_STEPS = ("start", "compete", "kill")
"""Stress settings act under load, and a restart reads what they have made the nodes write."""
_MAX_COMBINATIONS = 4


class StressStep:
    """The step `stress`. Creating it raises `UsageError` if a custom fault declares its stress settings wrongly."""

    def __init__(self, test: Test) -> None:
        self._test = test
        system = test.system_class
        self._has_own_draw = declares(system, "draw_tuning")
        """Whether the values may depend on each other, so that only the adapter can combine them."""
        self._given = {} if test.tuning == RANDOM_TUNING else test.settings()
        values = {name: own for name, own in list_stress_values(system).items() if name not in self._given}
        if self._has_own_draw:
            values = {name: own for name, own in values.items() if name not in system.stress_settings}
        self._values = values
        self._drawn = system.draw_tuning(Random(f"{test.seed}/tuning"), test.concurrency) if self._has_own_draw else {}

    def run(self, earlier: Collection[Finding], is_formed: bool, try_cluster: TryCluster) -> Finding | None:
        """Return the finding; None if there is no further setting to try. The cluster `is_formed` if it was running."""
        combinations = self._list_combinations()
        if not combinations:
            return None
        if is_formed:
            return Finding(_NAME, StepOutcome.ABSENT, "settings cannot change a cluster that is already running")
        passed = {finding.step for finding in earlier if finding.outcome is StepOutcome.RIGHT}
        if "start" not in passed:
            return Finding(_NAME, StepOutcome.UNTRIED, "`start` must pass first")
        steps = [step for step in STEPS if step.name in _REPEATED_STEPS and step.name in passed]

        tried = combinations[:_MAX_COMBINATIONS]
        for settings in tried:
            if (test := self._apply(settings)) is None:
                reason = "`draw_tuning` returns values that cannot be combined with --tuning; try --tuning random"
                return Finding(_NAME, StepOutcome.ABSENT, reason)
            if failure := try_cluster(test, steps):
                return Finding(_NAME, StepOutcome.CHANGE, self._blame(settings, failure, steps, try_cluster))
        sentence = f"the cluster also works with {' and with '.join(map(self._format, tried))}"
        if left := combinations[_MAX_COMBINATIONS:]:
            sentence += f"; use --tuning to try {' and '.join(map(self._format, left))}"
        return Finding(_NAME, StepOutcome.RIGHT, sentence)

    def _list_combinations(self) -> list[Settings]:
        """Return as few combinations as have every value, without the settings that the first cluster had anyway."""
        first: Settings = {**self._test.system_class.tuning_defaults(), **self._test.settings()}
        combinations: list[Settings] = []
        for index in range(max(map(len, self._values.values()), default=1)):
            chosen = {**self._drawn, **{name: own[index % len(own)] for name, own in self._values.items()}}
            new = {
                name: value for name, value in chosen.items() if name not in self._given and value != first.get(name)
            }
            if new and new not in combinations:
                combinations.append(new)
        return combinations

    def _apply(self, settings: Settings) -> Test | None:
        """Return the test with these settings too; None if `--tuning` cannot express that."""
        test = self._test
        tuning = format_tuning(test, merge_settings(test, settings))
        try:
            replace(test, tuning=tuning).settings()
        except UsageError:
            return replace(test, tuning=RANDOM_TUNING) if test.tuning is None and not self._values else None
        return replace(test, tuning=tuning)

    def _blame(self, settings: Settings, failure: str, steps: Sequence[Step], try_cluster: TryCluster) -> str:
        """Describe the failure with the one setting that causes it, or else with all of them."""
        if len(settings) > 1 and not self._has_own_draw:
            for name, value in settings.items():
                test = self._apply({name: value})
                if test is not None and (own_failure := try_cluster(test, steps)):
                    return f"with {name}={value}, {own_failure}"
        return f"with {self._format(settings)}, {failure}"

    def _format(self, settings: Settings) -> str:
        return format_tuning(self._test, settings) or ""
