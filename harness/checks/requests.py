"""List what was asked of a run and what became of it, and derive the check `nemesis` from that.

The check is valid only if every request has either happened, with evidence, or was skipped for a known reason.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from splitbrain.checkers.history import Event
from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.coverage import check_nemesis
from splitbrain.harness.checks.exercised import FAULT, LAYER, PROFILE, Request
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.checks.outcome import Check
from splitbrain.harness.checks.points import describe_missed_point
from splitbrain.harness.clients.base import is_answer
from splitbrain.harness.definition import profiles
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.variation import find_situation
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.fault import ON
from splitbrain.harness.nemesis.history import recorded_faults
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.nemesis.option import NemesisSpec, format_fault, list_alternatives
from splitbrain.harness.nemesis.selection import is_skipped, missing_capabilities, select_layers
from splitbrain.harness.nemesis.substitution import describe_substitutions


class Requests:
    """The requests of a finished run in `rows`, the `check` of them, and the `profile` that it really ran."""

    def __init__(
        self, test: Test, observations: RunObservations, faults: Sequence[FaultRow], events: Sequence[Event]
    ) -> None:
        self._test = test
        self._observations = observations
        self._events = events
        # A fault that the user has named needs evidence, whatever the program does.
        unused = {name: reason for name, reason in observations.unused.items() if not test.names_fault(name)}
        self.faults = [row for row in faults if row.fault not in unused or row.proved or row.trouble or row.lost]
        dropped = {row.fault for row in faults} - {row.fault for row in self.faults}
        self._unused = {name: reason for name, reason in unused.items() if name in dropped}
        self.skipped = {**observations.skipped, **self._unused}
        self._counted = [
            fault
            for fault, row in zip(recorded_faults(events), faults, strict=True)
            if row.proved and not row.unanswered
        ]
        self.profile = test.profile
        rows = [*self._list_faults(), *self._list_profiles(), *self._list_layers()]
        self.check = self._check(rows)
        self.rows = [row if row.count or row.skipped else replace(row, skipped=self.check.reason) for row in rows]

    def _check(self, rows: Sequence[Request]) -> Check:
        test = self._test
        faults = self.faults
        names = [*{spec.name: None for spec in test.nemesis if not is_skipped(spec.name, self.skipped)}]
        if test.profile and test.has_rounds and (faults or self._unused):  # episodes use only some of the faults
            names = [*{row.fault: None for row in faults}]
        if unfinished := [substitution for substitution in self._observations.substitutions if substitution.problem]:
            return Check(Verdict.UNKNOWN, f"inconclusive: {describe_substitutions(unfinished)}")
        if (missed := describe_missed_point(test, faults)) is not None:
            return Check(Verdict.UNKNOWN, f"inconclusive: {missed}")
        if test.nemesis and not names and not self._unused:
            return Check(Verdict.UNKNOWN, "inconclusive: every fault that was requested had to be skipped")
        named = {spec.name for spec in test.nemesis if spec.named}
        patterns = {spec.name: spec.given[ON] for spec in test.nemesis if ON in spec.given}
        check = check_nemesis(names, faults, named, patterns, self._events)
        for row in rows if check.verdict is Verdict.VALID else ():
            is_own_profile = (row.kind, row.name) == (PROFILE, test.profile)
            if not row.count and (not row.skipped or (is_own_profile and row.is_required)):
                what = (
                    f"no {row.name} took effect" if row.kind == FAULT else f"the {row.kind} {row.name} was not tested"
                )
                return Check(Verdict.UNKNOWN, f"inconclusive: {what}{row.skipped and f': {row.skipped}'}")
        return replace(check, reason="no fault could affect the nodes") if self._unused and not names else check

    # -- faults

    def _list_faults(self) -> Iterator[Request]:
        """Yield the items of `--nemesis`, and then the faults and kinds that were left out."""
        test = self._test
        specs = self._test.as_requested.nemesis
        for spec in specs:
            # Other faults of the same type do not stand in for one with options.
            given = spec.given if test.explore or spec in list_alternatives(specs) else {}
            count = sum(fault.name == spec.name and given.items() <= fault.asked.items() for fault in self._counted)
            request = Request(FAULT, format_fault(spec.name, given), self._is_required(spec), count)
            if count:
                yield replace(request, evidence=fault_type(spec.name).about.proof)
            else:
                yield replace(request, skipped=self._explain_absence(spec))
        for name, reason in self.skipped.items():
            if not name.startswith(f"{PROFILE} ") and all(spec.name != name for spec in specs):
                yield Request(FAULT, name, skipped=reason)

    def _explain_absence(self, spec: NemesisSpec) -> str:
        """Return why the run did not have to inject the fault; an empty string if it had to."""
        test = self._test
        if is_skipped(spec.name, self.skipped):
            return next(reason for name, reason in self.skipped.items() if name.partition(":")[0] == spec.name)
        if test.profile and (test.has_rounds or all(own.name != spec.name for own in test.nemesis)):
            return f"the profile {test.profile} did not inject it"
        if not spec.named and any(row.fault == spec.name and row.unanswered for row in self.faults):
            return "nothing was answered during or around it"
        return ""

    def _is_required(self, spec: NemesisSpec) -> bool:
        """Return whether the user has named the fault, or `all` would inject it on a machine that lacks nothing."""
        test = self._test
        fault = fault_type(spec.name)
        if spec.named and spec.name not in (test.optional_faults or ()):
            return True
        if test.explore or fault.is_triggered:  # a trigger may never fire
            return False
        lacking = missing_capabilities(test.system_class, test.clock, list_layers(test))
        offered = self._observations.offered or ENVIRONMENTS[test.environment].capabilities
        return not (offered - lacking).isdisjoint(fault.capabilities().values())

    # -- profiles and layers

    def _list_profiles(self) -> Iterator[Request]:
        """Yield the requested profiles. If random faults replaced the seed's own, the run was one of `mix`."""
        test = self._test
        if not test.explore or test.profile is None:
            return
        own = self._describe_profile(test.profile)
        named = test.explore.profiles
        situation = find_situation(test)
        happened = {own.name: own}
        if not own.count:
            is_replaced = f"{PROFILE} {own.name}" in self.skipped
            self.profile = None if not self._counted else profiles.MIX if is_replaced else own.name
            self.skipped |= {f"{PROFILE} {own.name}": own.skipped} if own.skipped else {}
            if self.profile == profiles.MIX and profiles.MIX not in named:  # it lacks faults that a named one must have
                happened[profiles.MIX] = Request(PROFILE, profiles.MIX, False, 1, f"random faults, not {own.name}")
        if own.name in profiles.POINT_PROFILES and profiles.POINTS in named:
            happened[profiles.POINTS] = replace(own, name=profiles.POINTS)
        for name in dict.fromkeys([*profiles.list_requested(test.explore), *named, *happened]):
            reason = profiles.find_obstacle(name, situation) or f"this seed has the profile {own.name}"
            yield replace(happened.get(name, Request(PROFILE, name, skipped=reason)), is_required=name in named)

    def _describe_profile(self, name: str) -> Request:
        """Return what shows that the seed's profile was tested, or why it was not."""
        observations = self._observations
        skipped = self.skipped.get(f"{PROFILE} {name}", "")
        if name in profiles.POINT_PROFILES:
            count = observations.hits
            unit = "crashes at points"
            skipped = skipped or "no episode reached a point"
        elif name == profiles.LOAD:
            count = sum(map(is_answer, self._events))
            unit = "answered operations"
        else:
            count = 0 if skipped else len(self._counted)
            unit = "faults with evidence"
            skipped = skipped or "; ".join(self._unused.values())
        return Request(PROFILE, name, False, 1, f"{count} {unit}") if count else Request(PROFILE, name, skipped=skipped)

    def _list_layers(self) -> Iterator[Request]:
        observations = self._observations
        for name, obstacle in observations.layers.items():
            if reason := obstacle or observations.layer_failure:
                yield Request(LAYER, name, skipped=reason)
            else:
                yield Request(LAYER, name, count=1, evidence="every node had it, and none reported a problem")


def list_layers(test: Test) -> list[str]:
    """Return the layers that the test's faults need and its environment has, even if this machine lacks them."""
    system = test.system_class
    layers = select_layers(system, test.clock, test.nemesis)
    return sorted(layers) if layers and not ENVIRONMENTS[test.environment].why_no_layers(system.service) else []
