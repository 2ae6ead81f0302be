"""Make sure that no verdict depends on what the results of updates mean, unless the user has said so.

A valid verdict stands if all results of each kind of update fit one meaning, such as the previous value. An invalid
verdict stands if no other meaning of a result that the model did interpret makes the history valid.

Some results are plain acknowledgements, and need no meaning: null, `true`, "ok", an empty value and a copy of the
update's argument. So is 0, 1, an HTTP status of success or a word such as "STORED", if all updates of that name return
it. A number that a counter's `add` returns is the new total.
"""

from collections import defaultdict
from collections.abc import Collection

from msgspec.structs import replace

from splitbrain.checkers.formats.mapping.empty_marker import OVERWRITES
from splitbrain.checkers.formats.mapping.outcomes import HTTP_OUTCOMES, OUTCOMES
from splitbrain.checkers.history import History
from splitbrain.checkers.history.columnar.operations import RecordedOperations, iter_outlines
from splitbrain.checkers.history.display import UPDATES, format_value, format_values, one_line
from splitbrain.checkers.history.values import FALSE, TRUE, Boolean, Map
from splitbrain.checkers.inference import updates as meanings
from splitbrain.checkers.inference.check import ModelCheck, ModelResult
from splitbrain.checkers.inference.recheck import make_small_meter, require_budget
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.properties import EVENTUAL, is_property_model
from splitbrain.checkers.models.replies.normalize import DELETES
from splitbrain.checkers.result import Verdict

UPDATE_NAMES = UPDATES | DELETES | {"cas", "transfer"}

EMPTY_REPLIES = ("", (), Map({}))  # such as the zero values of Go


class _Replies:
    """The distinct results of the successful updates of one name, and the results that do not repeat the argument."""

    def __init__(self) -> None:
        self.all: set[object] = set()
        self.own: set[object] = set()
        self.has_echo = False
        self.always_equals_argument = True
        self.has_failed_with_value = False  # a cas that failed, and returned a value like those it compares


def resolve_names(check: ModelCheck) -> dict[str, str]:
    """Return `check.results` by the names in the history. Raises ModelError for a name that no update has.

    The user may write a name before or after `--rename`, in any case, or as one of its synonyms.
    """
    history = check.loaded.history
    updates = {op.f for op in history.columns.examples} & UPDATE_NAMES if check.results else set()
    resolved: dict[str, str] = {}
    for name, meaning in check.results.items():
        if check.consistency == EVENTUAL:
            raise ModelError(f"--result {name}={meaning}: results are not checked with --consistency eventual; omit it")
        renamed = name if name in updates else check.loaded.conventions.renames.get(name, name)
        f = renamed.lower()
        groups = (names for names in (OVERWRITES, DELETES) if f in names and f not in updates)
        synonyms = next(groups, frozenset({f}))
        if not updates & synonyms:
            known = f"its updates are {', '.join(sorted(updates))}" if updates else "it has none"
            raise ModelError(f"{history.source}: --result {name}={meaning}: no update has that name; {known}")
        resolved |= dict.fromkeys(updates & synonyms, meaning)
    return resolved


def confirm_results(check: ModelCheck, outcome: ModelResult) -> ModelResult:
    """Return the outcome, now with the results of updates checked. Raises ModelError if they are ambiguous."""
    result = outcome.result
    has_no_linearization = outcome.consistency == EVENTUAL or any(
        is_property_model(model) for _, model in outcome.parts[:1]
    )
    if check.results and (has_no_linearization or result.isolation is not None):
        raise ModelError(f"--result needs a linearization, which this check of a {outcome.name} lacks; omit it")
    if result.verdict is Verdict.UNKNOWN or result.isolation is not None or has_no_linearization:
        return outcome
    replies = _collect_replies(check, outcome.name)
    if result.verdict is Verdict.INVALID:
        return _confirm_violation(check, outcome, replies)
    inferred: dict[str, str] = {}
    for f, reply in replies.items():
        if _says_more_than_success(check.loaded.history, f, reply, outcome.name):
            inferred[f], outcome = _find_meaning(check, outcome, inferred, f, reply)
    notes = [f"{f} was checked to return {meanings.DESCRIPTIONS[meaning]}" for f, meaning in inferred.items()]
    notes += [
        f"{f} always returned {format_values(reply.all)}, which counts as an acknowledgement; see --result"
        for f, reply in replies.items()
        if f not in inferred and _may_be_stuck(f, reply, outcome.name)
    ]
    return replace(outcome, hint="; ".join(filter(None, [*notes, outcome.hint])))


def _confirm_violation(check: ModelCheck, outcome: ModelResult, replies: dict[str, _Replies]) -> ModelResult:
    """Return the invalid outcome. Raises ModelError if another meaning of some results may explain the history.

    That `false` is a refusal is a rule of the file formats, not a guess, so an alternative to it is only a hint.
    """
    for f, reply in replies.items():
        for meaning in _list_alternative_meanings(f, reply, outcome.name):
            verdict = _recheck(check, outcome, {f: meaning})[0]
            description = meanings.DESCRIPTIONS[meaning]
            if meaning in (meanings.ABSENT, meanings.PRESENT) and verdict is Verdict.VALID:
                hint = f"false counts as a refusal; if {f} returns {description}, use --result {f}={meaning}"
                return replace(outcome, hint="; ".join(filter(None, [outcome.hint, hint])))
            if meaning not in (meanings.ABSENT, meanings.PRESENT) and verdict is not Verdict.INVALID:
                assumed = meanings.CURRENT if outcome.name == "counter" else meanings.IGNORE
                problem = f"invalid, but perhaps not if that is {description}"
                raise _build_error(check, f, reply, problem, (meaning, assumed))
    return outcome


def _collect_replies(check: ModelCheck, model: str) -> dict[str, _Replies]:
    """Return the replies of the updates that return more than their argument, unless the user has explained them."""
    history = check.loaded.history
    fields = check.loaded.field_names
    operations = history.operations
    names = {op.f for op in history.columns.examples if op.f in UPDATE_NAMES and op.f not in check.results}
    # A total may equal the argument. Only where there is no field for results is that the usual way to report none.
    may_echo_totals = model == "counter" and fields.get("result") not in (None, fields.get("value"))
    if isinstance(operations, RecordedOperations) and not may_echo_totals:
        names = set(filter(operations.has_own_results, names))
    if not names:
        return {}

    replies: dict[str, _Replies] = defaultdict(_Replies)
    for op in iter_outlines(operations):
        if op.status == "ok" and op.f in names:
            reply = replies[op.f]
            reply.all.add(op.result)
            reply.always_equals_argument &= op.result == op.value
            if op.echoed:
                reply.has_echo = True
            elif op.result is not None:
                reply.own.add(op.result)
        elif op.f in names and meanings.reports_found_value(op):
            replies[op.f].has_failed_with_value = True
    return {
        f: reply
        for f, reply in replies.items()
        if reply.own or reply.has_failed_with_value or (may_echo_totals and reply.has_echo)
    }


def _list_alternative_meanings(f: str, reply: _Replies, model: str) -> list[str]:
    """Return the meanings under which an update may have had another effect than the model assumed."""
    possible = meanings.MEANINGS_BY_MODEL.get(model, ())
    has_values = not all(type(result) is Boolean for result in reply.own)
    if model == "counter":
        alternatives = [meanings.PREVIOUS] if has_values else []
        # If every `add 1` returns 1, that is what lost updates look like.
        is_acknowledged = len(reply.all) == 1 and _is_success_code(*reply.all) and not reply.always_equals_argument
        if is_acknowledged:
            alternatives.append(meanings.IGNORE)
        return alternatives

    counts_rows = 0 in reply.own and (reply.all == {0, 1} or (f == "cas" and reply.all == {0}))
    alternatives = [meanings.STATUS] if counts_rows else []
    if f == "cas" and has_values:
        alternatives += meanings.PREVIOUS, meanings.CURRENT
    elif f != "cas" and FALSE in reply.own:
        alternatives += meanings.ABSENT, meanings.PRESENT
    return [meaning for meaning in alternatives if meaning in possible]


def _may_be_stuck(f: str, reply: _Replies, model: str) -> bool:
    """Return whether the one result of these updates could also be a value or a "was absent" that never changes."""
    suspects: set[object] = {0, 1, ""}
    if model == "set" or f in DELETES:
        suspects.add(TRUE)
    return model != "counter" and len(reply.all) == 1 and reply.all <= suspects


def _says_more_than_success(history: History, f: str, reply: _Replies, model: str) -> bool:
    """Return whether some result is neither an acknowledgement nor something that the model has checked."""
    if model == "counter":
        return reply.has_echo
    if reply.has_failed_with_value or (FALSE in reply.own and (model == "set" or f in DELETES)):
        return True  # there, `false` may be a refusal or mean "was absent"
    others = {result for result in reply.own if not _is_status(result)}
    if not others or (f == "cas" and others <= {0, 1} and (1 in others or TRUE in reply.own)):  # a count of rows
        return False
    constant, *more = reply.all
    if more:
        return True
    if type(constant) is int:
        return not _is_success_code(constant)
    updates = [op for op in iter_outlines(history.operations) if op.f in UPDATE_NAMES]
    is_repeated = sum(op.f == f and op.status == "ok" for op in updates) > 1
    return not is_repeated or _is_made_of(constant, {op.value for op in updates})


def _is_success_code(result: object) -> bool:
    """Return whether a result can be a return code, a count of rows or an HTTP status of success."""
    return result in (0, 1) or HTTP_OUTCOMES.get(str(result)) == "ok"


def _is_status(result: object) -> bool:
    """Return whether a result only says whether the update succeeded."""
    if type(result) is Boolean or result in EMPTY_REPLIES:
        return True
    return OUTCOMES.get(str(result).removeprefix(":").lower()) == "ok"


def _is_made_of(result: object, arguments: Collection[object]) -> bool:
    """Return whether a result is one of the arguments, or a string that contains one."""
    if isinstance(result, str):
        return any(isinstance(argument, str) and argument and argument in result for argument in arguments)
    return result in arguments


def _find_meaning(
    check: ModelCheck, outcome: ModelResult, inferred: dict[str, str], f: str, reply: _Replies
) -> tuple[str, ModelResult]:
    """Return the first meaning of `f`'s results that keeps the history valid, and the outcome. Raises ModelError."""
    possible = meanings.MEANINGS_BY_MODEL.get(outcome.name, ())
    is_boolean = all(type(result) is Boolean or result in (0, 1) for result in reply.own)
    unsuitable = set() if is_boolean and f != "cas" else {meanings.ABSENT, meanings.PRESENT}
    is_about_membership = is_boolean and (outcome.name == "set" or f in DELETES)
    # Any results would fit as a status. So it must show both refusals and one kind of acknowledgement.
    if is_about_membership or reply.has_failed_with_value or not _has_one_acknowledgement(reply.own):
        unsuitable.add(meanings.STATUS)
    candidates = [meaning for meaning in possible if meaning not in unsuitable]
    for meaning in candidates:
        verdict, rechecked = _recheck(check, outcome, inferred | {f: meaning})
        if verdict is Verdict.VALID:
            return meaning, replace(rechecked, hint=outcome.hint)
    problem = "valid if such results are ignored, but what they mean cannot be inferred"
    raise _build_error(check, f, reply, problem, (*possible, meanings.IGNORE))


def _has_one_acknowledgement(results: Collection[object]) -> bool:
    """Return whether some results are refusals, and the others are all the same word, or 1."""
    accepted = [result for result in results if not meanings.is_refusal(result)]
    is_word = all(result == 1 or not isinstance(result, int | float) for result in accepted)
    return len(accepted) < len(results) and len(accepted) <= 1 and is_word


def _recheck(check: ModelCheck, outcome: ModelResult, results: dict[str, str]) -> tuple[Verdict, ModelResult]:
    """Check the history with these meanings. If the check refuses it, that counts as invalid."""
    meter = make_small_meter(check)
    try:
        rechecked = replace(
            check, model=outcome.name, meter=meter, engine="auto", all_keys=False, results=check.results | results
        ).run()
    except ModelError:
        return Verdict.INVALID, outcome
    require_budget(check, rechecked.result.verdict)
    return rechecked.result.verdict, rechecked


def _build_error(check: ModelCheck, f: str, reply: _Replies, problem: str, choices: Collection[str]) -> ModelError:
    """Return the error that names an update with such a result, and the option that says what it means."""
    history = check.loaded.history
    informative = {result for result in reply.own if result == FALSE or not _is_status(result)} or reply.all - {None}
    op = next(
        op
        for op in history
        if op.f == f
        and (
            meanings.reports_found_value(op)
            if reply.has_failed_with_value
            else op.status == "ok" and op.result in informative
        )
    )
    option = f"--result {f}=MEANING, where MEANING is one of {', '.join(choices)}"
    return ModelError(one_line(f"{history.where(op)}: {f} returned {format_value(op.result)}: {problem}; use {option}"))
