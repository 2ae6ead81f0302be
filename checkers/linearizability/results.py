"""Combine the results of single keys into the result of a history."""

from collections.abc import Sequence

from splitbrain.checkers.history import History
from splitbrain.checkers.history.display import format_key, one_line
from splitbrain.checkers.linearizability.batch import ValidKeys
from splitbrain.checkers.models import claims_linearizability
from splitbrain.checkers.models.validation import UserStep
from splitbrain.checkers.result import Result, Verdict, merge, valid_reason
from splitbrain.checkers.violation import Violation


def format_invalid_reason(violation: Violation, keys: str = "") -> str:
    """Return the `reason` of an invalid result. `keys` is a sentence that says how many keys are invalid."""
    is_about_order = isinstance(violation.judge.step, UserStep) or claims_linearizability(violation.judge.name)
    reason = f"{violation.statement}{keys}"
    return f"not linearizable. {reason}" if is_about_order else reason


def combine_results(results: Sequence[Result], keys: int, history: History, first: ValidKeys | None = None) -> Result:
    """Return one result for a history with that many keys, from the batch `first` and the results of later keys."""
    engines = {(result.engine, result.why) for result in results}
    if first:
        engines.add((first.decision.engine, first.decision.why))
    count = _count_keys(results) + (first.count if first else 0)
    verdict = merge(result.verdict for result in results)
    worst = [result for result in results if result.verdict is verdict]
    if verdict is Verdict.VALID:
        reason = valid_reason(len(history), keys)
    elif worst[0].violation is not None:
        reason = format_invalid_reason(worst[0].violation, _describe_invalid_keys(_count_keys(worst), count, keys))
    else:
        share = _format_share(len(worst), count, keys)
        reason = f"key {one_line(format_key(worst[0].key))}: {worst[0].reason} (undecided: {share})"
    whole = Result(
        verdict=verdict,
        reason=reason,
        engine="+".join(sorted({engine for engine, _ in engines})),
        why="; ".join(sorted(f"{engine}, since {why}" for engine, why in engines)),
        operations=len(history),
        steps=sum(result.steps for result in results),
        violation=worst[0].violation,
        keys=tuple(results),
        question=next((result.question for result in worst if result.question), ""),
    )
    return whole._prepend_keys_lazily(first) if first else whole


def drop_partial_key_count(result: Result) -> str:
    """Return the reason of an invalid result without its count of invalid keys, if only some keys were checked."""
    source = result.violation.source if result.violation else None
    if source is None:
        return result.reason
    invalid = _count_keys([part for part in result.keys if part.verdict is Verdict.INVALID])
    checked = _count_keys(result.keys)
    total = len(source.history.columns.keys)
    if checked == total:
        return result.reason
    return result.reason.replace(_describe_invalid_keys(invalid, checked, total), "")


def _count_keys(results: Sequence[Result]) -> int:
    """Return the number of distinct keys. A key with a corrupt reply may have two results."""
    return len({result.key for result in results})


def _describe_invalid_keys(count: int, checked: int, total: int) -> str:
    """Return the sentence that follows the first violation of a history with several keys."""
    return f" Violations were found on {_format_share(count, checked, total)}."


def _format_share(count: int, checked: int, total: int) -> str:
    """Return a phrase that puts a count of keys in relation to the keys that were checked, and to all keys."""
    return f"{count} of {total} keys" if checked == total else f"{count} of {checked} checked keys, of {total} in all"
