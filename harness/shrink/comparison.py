"""Compare a shrunk run with its original. A simpler test can still have other options and a larger counterexample."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.harness.definition.options import OPTIONAL_SETTINGS, Settings
from splitbrain.harness.definition.test import Test
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.shrink.original import RecordedFailure
from splitbrain.harness.shrink.summary import Setting, Summary
from splitbrain.harness.stored_runs.run import convert_or_none, read_results

_PLAIN_OPTIONS = ("workload", "concurrency", "rate", *Settings.__struct_fields__, *sorted(OPTIONAL_SETTINGS))


class _Counterexample(Struct, frozen=True):
    window: Sequence[object]
    left_out: int = 0


def count_counterexample(run: Path, signature: Signature) -> int | None:
    """Return the number of operations in the counterexample of that failure, or None if it has none."""
    results = read_results(run)
    check = results.with_failure_first(signature).checks.get(signature.checker) if results else None
    found = convert_or_none(check.violation, _Counterexample) if check else None
    return len(found.window) + found.left_out if found and found.window else None


def add_comparison(summary: Summary, failure: RecordedFailure, tuning: str | None, shrunk: Test) -> Summary:
    """Return the summary with what it says about the original. `tuning` is the original's, as it was drawn."""
    old = _list_options(replace(failure.artefact.definition, tuning=tuning))
    new = _list_options(shrunk)
    return replace(
        summary,
        changes={name: (old[name], new[name]) for name in old if old[name] != new[name]},
        original_run=str(failure.run.resolve()) if failure.run else None,
        original_counterexample=count_counterexample(failure.run, failure.target.signature) if failure.run else None,
    )


def _list_options(test: Test) -> dict[str, Setting]:
    """Return the options of a test, apart from the seed, the faults and `look_for`, which always differ."""
    return {
        "env": test.environment,
        "nodes": len(test.nodes),
        **{name: getattr(test, name) or None for name in _PLAIN_OPTIONS if name != "look_for"},
        "time_limit": test.time_limit_s,
        **test.timeouts._asdict(),
    }
