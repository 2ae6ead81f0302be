"""Explain a refutation: the first operation that cannot be placed, the states it could have found, and a small window
that is contradictory by itself.

If the rules of the model name a few operations that contradict each other, these are the window. Otherwise, operations
are deleted from the history, or from a projection of it (`checkers.linearizability.counterexample.minimize`). The
engines look for a window within a share of the time that is left. It counts only once the reference search has rejected
it, in the rest of the time. In a long history, or without time for that, what an engine has named is confirmed as it
is.
"""

import dataclasses
from collections.abc import Sequence
from contextlib import suppress
from pathlib import PurePath
from typing import NamedTuple

from msgspec.structs import replace

from splitbrain.checkers.budget import GRACE_S, Budget, Meter, SpentError, paced
from splitbrain.checkers.history import History
from splitbrain.checkers.history.describe import did
from splitbrain.checkers.history.display import one_line, shown_key
from splitbrain.checkers.history.display_times import UNKNOWN_SPAN, TimeSpan
from splitbrain.checkers.history.history import as_of
from splitbrain.checkers.history.operation import Key, Operation
from splitbrain.checkers.linearizability.counterexample.counter import summed_up
from splitbrain.checkers.linearizability.counterexample.enabling_writes import with_grounds
from splitbrain.checkers.linearizability.counterexample.matched_pairs import has_pairs, without_early_pairs
from splitbrain.checkers.linearizability.counterexample.minimize import (
    FEW,
    FailingWindow,
    Refuter,
    reduced,
    reduced_freely,
)
from splitbrain.checkers.linearizability.counterexample.possible_states import MOST_STEPS, states_when_returned
from splitbrain.checkers.linearizability.cuts import latest_start
from splitbrain.checkers.linearizability.decision import PUT_AND_TAKE, Answer, Decision
from splitbrain.checkers.linearizability.prechecks import PARTS, RULES
from splitbrain.checkers.linearizability.register.versions import contradiction, impossible
from splitbrain.checkers.linearizability.register.zones import SENTENCES, reason_of
from splitbrain.checkers.linearizability.register.zones_kernel import NEVER_WRITTEN
from splitbrain.checkers.linearizability.wing_gong import search
from splitbrain.checkers.models import Model, State
from splitbrain.checkers.models.hints import PUTS
from splitbrain.checkers.models.model import Anomaly
from splitbrain.checkers.models.queues import QUEUES, merging_untaken
from splitbrain.checkers.models.validation import BuiltInStep
from splitbrain.checkers.result import Violation

PREFIX_SEARCHED = 20_000  # operations above which the failing prefix need not be the shortest
SHARE_TO_MINIMISE = 0.6  # of the seconds left; the rest is for the confirmation
STEPS_A_TEST, STEPS_A_TEST_MORE = 20_000, 4  # in all, and per operation; plus twice what the engine took
READABLE_WHOLE = 1000  # operations above which a history is first cut at a blind write
TESTS = 15  # of that length; most take far less
MOST_OPEN = 64  # returns after an anomaly in which to look for the first that proves it
CORE_STEPS, SMALL_CORE = 5_000, 100  # what confirming a core may take when the budget is spent
EXACT = ("search", "compiled search", "walk")  # these stop at the first return that leaves no configuration


def explain(
    history: History, key: Key, model: Model, decision: Decision, meter: Meter, span: TimeSpan = UNKNOWN_SPAN
) -> Violation | None:
    """Return the violation in a refuted history, or None if the reference search did not confirm it within the budget.

    The history has only relevant operations. `span` is when the whole run began and ended.
    """
    enough = STEPS_A_TEST + STEPS_A_TEST_MORE * len(history) + 2 * meter.steps  # to refute a part of it
    refuted = Refuter(model, meter.part(steps=TESTS * enough, share=SHARE_TO_MINIMISE), enough)
    blocked = decision.blocked if decision.blocked >= 0 else _returned(history)[-1]
    found = (
        _by_sweep(history, decision, refuted)
        or _by_core(history, blocked, decision, refuted)
        or _by_rule(history, blocked, decision, refuted)
        or _by_deletion(history, blocked, decision, refuted)
    )
    window, why = _shortened(found.window, found.why, model, meter)
    found = Found(found.known_at, window, why)
    confirmed = _by_reference(window, meter.part(steps=meter.budget.steps))
    if confirmed is Answer.EXHAUSTED and len(window.operations) <= SMALL_CORE and meter.seconds_left == 0:
        confirmed = _by_reference(window, _allowance(window.operations, model, meter))
    if confirmed is Answer.LINEARIZED and len(found.window.operations) < len(history):
        found = Found(_returned(history)[-1], FailingWindow(history.operations, model), "")
        confirmed = search(history.operations, model, meter.part(steps=meter.budget.steps)).answer
    if confirmed is not Answer.REFUTED:
        meter.read_clock()
        return None
    prefix = as_of(history.operations, history.operations[found.known_at].return_rank)
    one = _blocked(found.window)
    states: tuple[State, ...] = ()
    is_known_then = one.return_rank == history.operations[found.known_at].return_rank
    if decision.engine != "versions" and is_known_then and len(prefix) <= 2 * MOST_STEPS:
        with suppress(SpentError):
            states = states_when_returned(_without_failures(history.prefix(found.known_at), history), one, model, meter)
    return Violation(
        key=key,
        blocked=one,
        states=states,
        prefix=prefix,
        window=tuple(found.window.operations),
        judge=found.window.judge,
        sentence=_sentence(one, key, found.why, history.source),
        shortest=found.window.shortest,
        span=span,
    )


def as_named(
    history: History,
    relevant: Sequence[Operation],
    key: Key,
    model: Model,
    decision: Decision,
    meter: Meter,
    span: TimeSpan,
) -> Violation | None:
    """Return the core of a decision as a violation if the reference search rejects it, even if the budget is spent."""
    if not decision.core or decision.blocked < 0:
        return None
    blocked = history.operations[decision.blocked]
    core = [history.operations[place] for place in paced(sorted(decision.core))]
    if decision.engine in (RULES, PUT_AND_TAKE) and isinstance(model.step, BuiltInStep):
        core = list(as_of(core, blocked.return_rank))
    allowance = _allowance(core, model, meter)
    window, why = _shortened(FailingWindow(core, decision.judge or model), decision.sentence, model, allowance)
    if _by_reference(window, allowance) is not Answer.REFUTED:
        return None
    known_at = max(blocked.return_rank, _blocked(window).return_rank)
    if decision.engine == PUT_AND_TAKE:  # its prefix may end with a take that is not in the core
        blocked = _blocked(window)
    return Violation(
        key=key,
        blocked=blocked,
        states=(),
        prefix=as_of(relevant, known_at),
        window=tuple(window.operations),
        judge=window.judge,
        sentence=_sentence(blocked, key, why, history.source),
        shortest=len(window.operations) == 1,
        span=span,
    )


def _allowance(core: Sequence[Operation], model: Model, meter: Meter) -> Meter:
    """Return the meter for confirming a core, which has something left even if the budget is spent."""
    is_quick = isinstance(model.step, BuiltInStep) and len(core) <= SMALL_CORE
    seconds = None if is_quick or meter.seconds_left is None else max(meter.seconds_left, GRACE_S)
    steps = CORE_STEPS + STEPS_A_TEST_MORE * len(core)
    return Meter(Budget(seconds=seconds, steps=steps, bytes=meter.budget.bytes), meter.clock)


def _by_reference(window: FailingWindow, meter: Meter) -> Answer:
    return search(window.operations, merging_untaken(window.judge, window.operations), meter).answer


def _shortened(window: FailingWindow, why: str, model: Model, meter: Meter) -> tuple[FailingWindow, str]:
    if model.datatype == "counter" and isinstance(model.initial, int):
        return summed_up(window, why, model.initial, meter)
    if len(window.operations) > FEW and has_pairs(window.judge):
        refuted = Refuter(window.judge, meter.part(share=SHARE_TO_MINIMISE), STEPS_A_TEST)
        with suppress(SpentError):
            part = without_early_pairs(History(window.operations, ""), window.judge, refuted)
            return window._replace(operations=part.operations), why
    return window, why


def _without_failures(prefix: History, history: History) -> History:
    """Return the prefix without the open operations that failed later, and so cannot have changed anything."""
    pairs = enumerate(zip(prefix, history, strict=False))
    return prefix.part([place for place, (then, later) in pairs if then.returned or later.status != "fail"])


def _blocked(window: FailingWindow) -> Operation:
    """Return the operation of a window that cannot be placed: the last to return, since the rest is linearizable."""
    return max((one for one in window.operations if one.returned), key=lambda one: one.return_rank)


def confirmed(history: History, model: Model, decision: Decision, meter: Meter) -> bool:
    """Return whether the reference search confirms an engine's refutation, or one of a window."""
    return explain(history, None, model, decision, meter) is not None


def _returned(history: History) -> list[int]:
    """Return the places of the operations that returned, in order of their returns."""
    return [~code for code in history.columns.events if code < 0]


class Found(NamedTuple):
    """A window, its explanation, and the place of the operation whose return completes the refuted prefix.

    That operation may not be in the window: an update may be known to have failed only after everything in the window
    returned.
    """

    known_at: int
    window: FailingWindow
    why: str


def _by_sweep(history: History, decision: Decision, refuted: Refuter) -> Found | None:
    """Return the core that the engine for queues and stacks names, whichever engine has refuted the history."""
    if refuted.model.datatype in QUEUES and decision.engine != PUT_AND_TAKE:
        decision = refuted.decided(history)
    if decision.engine != PUT_AND_TAKE or not decision.core:
        return None
    # The sweep is blind to the order of values that are put more than once, which may have been wrong before.
    puts = [one.value for one in history if one.f in PUTS] if len(history) <= PREFIX_SEARCHED else []
    if len(set(puts)) < len(puts) and not _nothing_before(history, decision.blocked, decision, refuted):
        return None
    then = history.operations[decision.blocked].return_rank  # a put may still be open when it is taken too often
    core = History(as_of([history.operations[place] for place in decision.core], then), history.source)
    window = FailingWindow(core.operations, refuted.model)
    if len(core) <= FEW:
        smaller = reduced(core, _blocked(window), refuted)
        window = smaller if len(smaller.operations) == len(core) else window  # the sentence is about all of the core
    return Found(decision.blocked, window, decision.sentence)


def _by_core(history: History, blocked: int, decision: Decision, refuted: Refuter) -> Found | None:
    """Return the window of what the register engine names, in a history that is too long to search."""
    if not (decision.core and refuted.model.single_value and len(history) > PREFIX_SEARCHED):
        return None
    last = history.operations[blocked]
    part = History([history.operations[place] for place in sorted(decision.core)], history.source)
    found = _by_rule(part, part.place_of(last), replace(decision, core=()), refuted)
    if found is None and refuted(part):
        window = reduced(part, last, refuted)
        found = Found(blocked, window, _reason(window, decision, refuted.model))
    return found and found._replace(known_at=blocked)


def _by_rule(history: History, blocked: int, decision: Decision, refuted: Refuter) -> Found | None:
    """Return the few operations that the model's rules or the versions name, or None if that is no refutation."""
    model = refuted.model
    if decision.engine == "versions" and model.with_gaps is not None:
        if not decision.core or not _nothing_before(history, blocked, decision, refuted):
            return None
        window = reduced_freely(history.prefix(blocked).part(sorted(decision.core)), refuted.under(model.with_gaps))
        return Found(blocked, window, _by_versions(window, model))
    anomaly = _known_then(history, blocked, decision) or (
        model.find_anomaly and model.find_anomaly(list(history.prefix(blocked)))
    )
    if not anomaly:
        return None
    with suppress(SpentError):
        found = _first_and_shortest(anomaly, history, blocked, decision, refuted)
        if found or not refuted.spent:
            return found
    return Found(blocked, FailingWindow(anomaly.core, anomaly.judge(model)), anomaly.sentence)


def _known_then(history: History, blocked: int, decision: Decision) -> Anomaly | None:
    """Return the anomaly of a long history if it rests on no later reply, to spare asking the rules again."""
    anomaly, then = decision.anomaly, history.operations[blocked].return_rank
    if anomaly is None or len(history) <= READABLE_WHOLE or anomaly.blocked.return_rank != then:
        return None
    if any(one.status == "fail" and one.call_rank < then < one.return_rank for one in history):
        return None
    return anomaly if all(one.return_rank <= then or not one.returned for one in anomaly.core) else None


def _first_and_shortest(
    anomaly: Anomaly, history: History, blocked: int, decision: Decision, refuted: Refuter
) -> Found | None:
    """Return the window of an anomaly, or None if something else was wrong before it."""
    model = refuted.model
    known_at, anomaly = _as_known(history, blocked, anomaly, model, refuted.effort)
    core, within = History(anomaly.core, history.source), refuted.under(anomaly.judge(model))
    # Looked for as of then: an update that returned later would pass for the operation that cannot be placed.
    grounded = with_grounds(anomaly, history.prefix(known_at), refuted) if anomaly.relaxed else None
    if grounded is not None:
        core, within = grounded, refuted
    if len(history) > READABLE_WHOLE:  # the rules have had their say
        refuted = refuted.under(dataclasses.replace(model, find_anomaly=None))
    is_summed_up = model.datatype == "counter" and len(core) > READABLE_WHOLE  # and nothing can be deleted
    if not (is_summed_up or within(core)) or not _nothing_before(history, known_at, decision, refuted):
        return None
    begins = core.operations[0] if len(core) > 1 else None
    window = FailingWindow(anomaly.core, model) if is_summed_up else reduced(core, anomaly.blocked, within, begins)
    if _blocked(window).call_rank != anomaly.blocked.call_rank:
        return None  # another operation contradicts the few, but not the whole
    return Found(known_at, window, anomaly.sentence)


def _as_known(history: History, blocked: int, anomaly: Anomaly, model: Model, meter: Meter) -> tuple[int, Anomaly]:
    """Return the first return at which the anomaly was known, and the anomaly as it was known then.

    An update that was open when the last operation of the anomaly returned may be known to have failed only later.
    """
    assert model.find_anomaly is not None, "it found this anomaly"
    returned = _returned(history)
    first, last = returned.index(history.place_of(anomaly.blocked)), returned.index(blocked)
    for place in returned[first : min(last, first + MOST_OPEN)]:
        known = model.find_anomaly(history.prefix(place).operations)
        if known:
            return place, known
        if not meter.read_clock():
            break
    return blocked, anomaly


def _nothing_before(history: History, place: int, decision: Decision, refuted: Refuter) -> bool:
    """Return whether nothing is known to be refuted before that operation returned."""
    if (_is_first(decision, refuted.model) and decision.blocked == place) or len(history) > PREFIX_SEARCHED:
        return True
    returned = _returned(history)
    number = returned.index(place)
    return number == 0 or not refuted(history.prefix(returned[number - 1]))


def _by_versions(window: FailingWindow, model: Model) -> str:
    """Return why replies with versions contradict each other, or "" if no pair shows it."""
    assert isinstance(model.initial, tuple), "the state is a value and its version"
    if len(window.operations) == 1:
        return impossible(window.operations[0], model.initial[0])
    found = contradiction(window.operations)
    return found.sentence if found is not None else ""


def _by_deletion(history: History, blocked: int, decision: Decision, refuted: Refuter) -> Found:
    """Return a window made by deletion from the shortest refuted prefix."""
    if _is_first(decision, refuted.model) or decision.engine == PARTS:
        whole = len(history) <= READABLE_WHOLE and decision.engine != PARTS
        at_once = _window_at_once(history.prefix(blocked), history.operations[blocked], refuted, whole)
        if at_once is not None:
            return Found(blocked, at_once, _reason(at_once, decision, refuted.model))
    known_at, decision = shortest(history, blocked, decision, refuted)
    if known_at != blocked:  # the rules may name more there
        by_rule = _by_rule(history, known_at, decision, refuted)
        if by_rule is not None:
            return by_rule
    shown = history.prefix(known_at)
    window = _window(shown, history.operations[known_at], decision, refuted)
    return Found(known_at, window, _reason(window, decision, refuted.model))


def _window_at_once(shown: History, blocked: Operation, refuted: Refuter, whole: bool) -> FailingWindow | None:
    """Return a window that is found without searching the whole prefix, or None.

    `whole` says that searching the whole costs little, and gives a better window.
    """
    model = refuted.model
    if model.projections is not None:
        return _projected(shown, blocked, refuted)
    if whole or not model.overwrites:
        return None
    part, first = latest_start(shown, blocked, model, refuted)
    return None if first is None else reduced(part, blocked, refuted, first)


def _is_first(decision: Decision, model: Model) -> bool:
    """Return whether the prefix up to the blocked operation is known to be the shortest that is refuted.

    It is if the engine stopped at the first return that left no configuration. Knowing the outcome of operations that
    were still open then, it may have stopped earlier than necessary, but never later. It is not if the model knows
    outcomes in advance. Merging texts does not count as such.
    """
    foresees = model.normalizer is not None and not model.appends
    return decision.engine in EXACT and not decision.core and decision.blocked >= 0 and not foresees


def shortest(history: History, blocked: int, decision: Decision, refuted: Refuter) -> tuple[int, Decision]:
    """Return the first operation up to whose return the history is refuted, or one soon after it, and the decision.

    O(log n) decisions; two in a long history.
    """
    returned = _returned(history)
    high = returned.index(blocked)
    low = high if _is_first(decision, refuted.model) or len(history) > PREFIX_SEARCHED else 0
    if len(history) > READABLE_WHOLE and refuted.model.datatype == "lock":  # whose search is faster than its rule
        searched = refuted.under(dataclasses.replace(refuted.model, find_anomaly=None))
        refuted = searched if searched(history.prefix(blocked)) else refuted
    found = refuted.decided(history.prefix(blocked))
    if found.answer is not Answer.REFUTED:  # the engine knew outcomes that came later
        found, low, high = replace(decision, core=()), high + 1, len(returned) - 1
        if refuted.spent or low > high:
            return blocked, found
    stride, is_later = 1, returned[high] != blocked  # it is usually close to where the engine stopped
    while low < high and not refuted.spent:
        half = (low + high) // 2
        middle, stride = min(low + stride - 1, half) if is_later else max(high - stride, half), 8 * stride
        anew = refuted.decided(history.prefix(returned[middle]))
        if anew.answer is Answer.REFUTED:
            high, found = middle, anew
        else:
            low = middle + 1
    return returned[high], found


def _window(shown: History, blocked: Operation, decision: Decision, refuted: Refuter) -> FailingWindow:
    """Return the smallest refuted part that was found, and the model that refutes it."""
    model, gapped = refuted.model, refuted.model.with_gaps
    if gapped is not None:
        part = shown.part([place for place, one in enumerate(shown) if gapped.is_relevant(one)])
        with_gaps = refuted.under(gapped)
        if with_gaps(part):
            return reduced_freely(part, with_gaps)
    named = bool(decision.core) and decision.engine != RULES and (model.single_value or len(decision.core) == 1)
    part = shown.part(sorted(decision.core)) if named else shown
    if named and not refuted(part):
        part = shown
    if model.projections is not None and not named:
        found = _projected(shown, blocked, refuted)
        if found is not None:
            return found
    return reduced(part, blocked, refuted)


def _projected(shown: History, blocked: Operation, refuted: Refuter) -> FailingWindow | None:
    """Return the window of a projection that is refuted, trying those of the blocked operation first."""
    model = refuted.model
    projections = model.projections
    assert projections is not None, "the model has projections"
    names = dict.fromkeys([*projections.names(blocked), *(name for one in shown for name in projections.names(one))])
    for name in names:
        if refuted.spent:
            break
        seen = {one.call_rank: projections.project(name, one) for one in shown}
        part = History([one for one in seen.values() if one is not None], shown.source)
        within = refuted.under(projections.model(name))
        if within(part):
            window = reduced(part, blocked, within)
            kept = {one.call_rank for one in window.operations}
            operations = [one for one in shown if one.call_rank in kept]
            return window._replace(operations=operations, judge=model.projected(name))
    return None


def _reason(window: FailingWindow, decision: Decision, model: Model) -> str:
    """Return why the operations of a window contradict each other, or "" if there is nothing to add."""
    anomaly = _named_by_rule(window)
    if anomaly is not None:
        return anomaly.sentence
    if model.with_gaps is not None:
        return _by_versions(window, model)
    known = decision.sentence if decision.core and decision.engine in EXACT else ""
    reason = reason_of(window.operations, window.judge) or known
    if reason == SENTENCES[NEVER_WRITTEN] and window.begins is not None:  # it may have been written earlier
        return f", but nothing can have written that after {did(window.begins)}"
    return reason


def _named_by_rule(window: FailingWindow) -> Anomaly | None:
    """Return what the rules say of the window alone. That a value was never written cannot be told from a part."""
    rule = window.judge.find_anomaly
    anomaly = rule and rule(list(window.operations))
    return anomaly if anomaly and len(anomaly.core) > 1 else None


def _sentence(blocked: Operation, key: Key, why: str, source: str) -> str:
    """Return who did what and why that cannot be, with the place in the history. `key` is named elsewhere."""
    of = "" if blocked.key is None or key is not None else one_line(f" of key {shown_key(blocked.key)}")
    because = why or ", which no order of the operations allows"
    joined = because if because.startswith((" ", ",")) else f": {because}"  # a user's rule may say it in its own way
    where = f" ({PurePath(source).name}:{blocked.line})" if blocked.line else ""
    return f"{did(blocked)}{of}{joined}{where}"
