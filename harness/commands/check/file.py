"""Check the history in one file or run directory, as `check` and `report` do."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from msgspec.structs import replace

from splitbrain.checkers import ModelError, Result, Verdict, formats
from splitbrain.checkers.api import interleave_witnesses
from splitbrain.checkers.budget import BudgetExceededError, Meter
from splitbrain.checkers.formats.mapping.leases import parse_length
from splitbrain.checkers.history.values import to_json_value
from splitbrain.checkers.inference.ambiguity import check_and_confirm, warn_of_missing_updates
from splitbrain.checkers.inference.check import AUTO, ModelCheck, ModelResult
from splitbrain.checkers.models import TRANSACTION_MODELS, claims_linearizability
from splitbrain.checkers.models.properties import EVENTUAL, EVENTUAL_MODELS, WATCH_MODELS, is_property_model
from splitbrain.harness.commands.check.flags import CheckFlags, CheckOptions
from splitbrain.harness.commands.check.result import FileResult, LinearizedOperation, ListedFailure, UnfinishedOperation
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import shell, short
from splitbrain.harness.store import DEFINITION, HISTORY

if TYPE_CHECKING:
    from splitbrain.harness.workloads.base import Workload

KEYS_SPLIT_NOTE = "values were read as [key value] and keys checked separately; use --keyed no to keep values whole"


def check_path(path: Path, options: CheckOptions) -> FileResult:
    """Check a file or run directory without a hard deadline. A truncated history yields unknown instead of valid.

    Raises HistoryError, ModelError, UsageError or OSError for bad input.
    """
    start = time.perf_counter()
    meter = Meter(options.budget)
    try:
        loaded = formats.load(path, choose_conventions(path, options), limits=options.limits, meter=meter)
    except BudgetExceededError as error:  # the history was not read to its end
        return build_unchecked_result(path, options, Verdict.UNKNOWN, str(error), start)
    outcome = check_as_requested(path, loaded, options, meter)
    if outcome.result.verdict is Verdict.VALID and path.is_dir():
        from splitbrain.harness.stored_runs.run import read_results

        saved = read_results(path)
        if saved is not None and (problem := saved.find_truncated_file(path)) is not None:
            return build_unchecked_result(path, options, Verdict.UNKNOWN, problem, start)
    return describe_outcome(path, loaded, outcome, options, meter)


def choose_conventions(path: Path, options: CheckOptions) -> formats.Conventions:
    """Return how to read the history. Unlike a model, a workload is not tried on other readings of it."""
    conventions = options.conventions
    is_of_run = (path / DEFINITION).exists() or (path.name == HISTORY and (path.parent / DEFINITION).exists())
    if is_of_run and conventions.lease is not None and conventions.time_unit is None:
        conventions = replace(conventions, time_unit="ns")
    if options.workload is None:
        return conventions
    if not (path / DEFINITION).exists():
        return replace(conventions, strict=True)
    return replace(conventions, keyed="no") if conventions.keyed == AUTO else conventions  # as the run's check saw it


def check_as_requested(path: Path, loaded: formats.LoadedHistory, options: CheckOptions, meter: Meter) -> ModelResult:
    """Check a history with `--workload`. Without that option, say so if a guessed model replaces a custom check."""
    _require_leases_for_options(loaded, options)
    if path.is_dir():
        from splitbrain.harness.stored_runs.run import attach_ledger, read_lease_margin_ns

        loaded = replace(loaded, history=attach_ledger(loaded.history, path))
        if options.lease_margin_ns is None:
            options = replace(options, lease_margin_ns=read_lease_margin_ns(path))
    if options.workload is not None:
        from splitbrain.harness.commands.check.workload import check_with_workload  # it imports most of the harness

        budget = meter.part(steps=options.budget.steps).budget
        return check_with_workload(options.workload, path, loaded, options, budget)
    if not (path.is_dir() and options.flags.model == AUTO and (hint := _suggest_workload(path))):
        return check_loaded(path, loaded, options, meter)
    try:
        outcome = check_loaded(path, loaded, options, meter)
    except ModelError as error:
        raise UsageError(f"{hint}. Without it: {error}") from error
    return replace(outcome, hint="; ".join(filter(None, [hint, outcome.hint])))


def _require_leases_for_options(loaded: formats.LoadedHistory, options: CheckOptions) -> None:
    """Raise `UsageError` for an option about leases that would have no effect."""
    source = loaded.history.source
    if options.flags.lease_unit is not None and "lease" not in loaded.field_names:
        raise UsageError(f"--lease-unit: no field of {source} holds lengths; name one with --field lease=NAME")
    if options.lease_margin_ns is not None and not (loaded.lease_doubt or loaded.history.has_leases):
        raise UsageError(f"--lease-margin: {source} has no leases; give their length as in --lease 10s")
    lengths = [op.lease for op in loaded.history if op.lease] if options.lease_margin_ns else []
    if options.lease_margin_ns and lengths and options.lease_margin_ns >= max(lengths):
        raise UsageError(f"--lease-margin: no lease of {source} is longer than that; give a smaller margin")
    length, field = loaded.conventions.lease, loaded.field_names.get("lease")
    if length is None or field is None or loaded.lease_doubt is not None:
        return
    if parse_length(length) not in (op.lease for op in loaded.history):
        advice = f"omit the option, or replace the recorded lengths with --ignore {shell(field)}"
        raise UsageError(f"--lease: {source} has the length of every lease already; {advice}")


def _suggest_workload(directory: Path) -> str:
    """Return how to check a run with its custom workload, or "" if it has none."""
    from splitbrain.harness.stored_runs.run import read_test
    from splitbrain.harness.workloads import WORKLOADS

    if not (name := read_test(directory).workload) or name in WORKLOADS:
        return ""
    return f"the check of this run's custom workload was not used; if you trust it, add --workload {shell(short(name))}"


def build_unchecked_result(
    path: Path, options: CheckOptions, verdict: Verdict | Literal["error"], reason: str, start: float
) -> FileResult:
    """Return the result of a file that was not checked to the end."""
    seconds = time.perf_counter() - start
    model = None if options.flags.model == AUTO else options.flags.model
    return FileResult(path, verdict, "none", seconds, 0, reason, f"{verdict}: {reason}", model=model, guessed=False)


def check_loaded(path: Path, loaded: formats.LoadedHistory, options: CheckOptions, meter: Meter) -> ModelResult:
    """Check a history by its recorded workload if it has one, and otherwise by a model."""
    flags = options.flags
    isolation = flags.isolation or _read_recorded_isolation(path, flags.model)
    consistency = flags.consistency or _read_recorded_consistency(path, flags.model)
    workload = _load_recorded_workload(path, isolation, consistency) if flags.model == AUTO else None
    if workload is not None and (workload.name == "bank" or not flags.negative_balances):
        from splitbrain.harness.commands.check.workload import apply_lease_options

        apply_lease_options(workload, loaded, options)
        result = workload.check(loaded.history, meter.part(steps=options.budget.steps).budget)
        return ModelResult(workload.name, result, (), _describe_unused_options(flags, result), consistency)
    check = ModelCheck(
        loaded,
        flags.model,
        options.initial,
        meter,
        flags.engine,
        flags.all_keys,
        counts_versions=path.is_dir() and counts_versions(path),
        isolation=isolation,
        consistency=consistency,
        negative_balances=flags.negative_balances,
        results=options.results,
        lease_margin_ns=options.lease_margin_ns,
    )
    return check_and_confirm(check)


def _describe_unused_options(flags: CheckFlags, result: Result) -> str:
    """Return a hint that names the given options which a workload's own check does not use, or ""."""
    unused = {"--init", "--engine", "--explain", "--result"}
    if result.isolation is None:
        unused.add("--all")
    names = ", ".join(sorted(unused.intersection(words[0] for words in flags.list_given())))
    return f"the check of this run's workload ignores {names}; use --model to check against a model" if names else ""


def describe_outcome(
    path: Path, loaded: formats.LoadedHistory, outcome: ModelResult, options: CheckOptions, meter: Meter
) -> FileResult:
    """Return the outcome in a form that can be sent between processes, with its text and any SVG already rendered."""
    flags = options.flags
    result = outcome.result
    seconds = meter.seconds
    svg = None
    if flags.graph and (violation := result.violation or result.anomaly) is not None:
        from splitbrain.checkers.svg.image import render_svg

        svg = render_svg(violation)
    notes = {
        "fields": loaded.fields,
        "keys": KEYS_SPLIT_NOTE if loaded.keyed else "",
        "times": loaded.history.note,
        "hint": outcome.hint,
        "warning": warn_of_missing_updates(loaded.history, result),
    }
    described = FileResult(
        path=path,
        verdict=result.verdict,
        engine=result.engine,
        seconds=seconds,
        operations=result.operations,
        reason=result.reason,
        text="",
        model=outcome.name or None,
        guessed=outcome.is_guessed,
        picture=svg,
        unfinished=tuple(_classify_unfinished(outcome, meter.part())) if flags.explain else None,
        notes={topic: note for topic, note in notes.items() if note},
        isolation=result.isolation,
        consistency=outcome.consistency,
        linearization=tuple(_list_linearization(outcome)) if flags.linearization else None,
    )
    if result.violation and (others := result.violation.others):
        listed = (ListedFailure(str(other.anomaly), other.statement, other.table()) for other in others)
        described = replace(described, failures=tuple(listed))
    if result.failures:
        described = _add_failures(described, result)
    described = replace(described, text="\n".join(_list_lines(described, result, flags.all_keys)))
    run = path if path.is_dir() else path.parent
    return _hide_secrets(described, result, run) if (run / DEFINITION).exists() else described


def _hide_secrets(described: FileResult, result: Result, run: Path) -> FileResult:
    """Return the result without the secrets of the run. A drawing breaks its texts into lines, so it is redone."""
    from splitbrain.harness.stored_runs.secrets import read_secrets

    secrets = read_secrets(run)
    hidden = secrets.hide_in(replace(described, picture=None))
    if described.picture is None or hidden.text == described.text:
        return replace(hidden, picture=described.picture)

    from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
    from splitbrain.checkers.svg.image import render_counterexample_svg, render_svg

    if result.violation is not None:
        return replace(
            hidden, picture=render_counterexample_svg(secrets.hide_in(serialize_violation(result.violation)))
        )
    assert result.anomaly is not None
    return replace(hidden, picture=render_svg(secrets.hide_in(result.anomaly)))


def _add_failures(described: FileResult, result: Result) -> FileResult:
    """Return the description with the failures that a custom check listed, bounded as in a run's results."""
    from splitbrain.harness.checks.outcome import MAX_REASON_LENGTH, convert_failures

    failures, is_complete = convert_failures(result.failures)
    listed = tuple(ListedFailure(failure.violation.rule, failure.reason, failure.detail) for failure in failures)
    notes = described.notes | ({} if is_complete else {"failures": f"only the first {len(listed)} rules are shown"})
    listed = (*described.failures, *listed)
    return replace(described, failures=listed, notes=notes, reason=short(result.reason, MAX_REASON_LENGTH))


def _list_lines(described: FileResult, result: Result, shows_all: bool) -> Iterator[str]:
    """Yield the lines of the full report. The last has the verdict."""
    yield from (f"{number:>6} {op.text}" for number, op in enumerate(described.linearization or (), 1))
    yield from (f"{op.fate:<6} {op.operation}" for op in described.unfinished or ())
    yield from (f"{topic}: {note}" for topic, note in described.notes.items())
    if result.why:
        yield f"engine: {result.why if result.keys else f'{result.engine}, since {result.why}'}"
    if described.model:
        yield f"model: {described.model}{' (guessed)' if described.guessed else ''}"
    if described.consistency:
        yield f"consistency: {described.consistency}"
    proofs = result.isolation.anomalies if result.isolation and shows_all else [result.violation or result.anomaly]
    yield from (proof.table() for proof in proofs if proof is not None)
    for failure in described.failures:
        yield from (f"failure: {failure.reason}", *(f"    {line}" for line in failure.detail.splitlines()))
    yield f"{result.verdict}: {described.reason}"


def _classify_unfinished(outcome: ModelResult, meter: Meter) -> Iterator[UnfinishedOperation]:
    """Yield whether each indeterminate operation of a valid result took effect, as far as the budget allows.

    Raises UsageError if the check finds no linearization.
    """
    from splitbrain.checkers.linearizability.indeterminate import unfinished

    for result, model in outcome.parts:
        if result.isolation is not None:
            raise UsageError("--explain is not for transactions: an unfinished one took effect if any write was read")
        if any(op.lease is not None for part in result.keys or (result,) for op in part.relevant):
            raise UsageError("--explain is not for histories with leases; --linearization shows one legal order")
        if outcome.consistency == EVENTUAL or is_property_model(model):
            raise UsageError(f"--explain needs a linearization, which this check of a {outcome.name} lacks; omit it")
        yield from (UnfinishedOperation(str(op), fate, op.line) for op, fate in unfinished(result, model, meter))


def _list_linearization(outcome: ModelResult) -> Iterator[LinearizedOperation]:
    """Yield the operations of all keys in one order that respects real time; none unless that is what was checked."""
    result = outcome.result
    is_linearizable = result.isolation is None or "strict-serializable" in result.isolation.strongest
    if (
        result.verdict is Verdict.VALID
        and is_linearizable
        and claims_linearizability(outcome.name, outcome.consistency)
    ):
        for op in interleave_witnesses(result):
            process, key, value, reply = map(to_json_value, (op.process, op.key, op.value, op.result))
            yield LinearizedOperation(process, op.recorded_as or op.f, key, value, reply, op.status, op.line, str(op))


def counts_versions(directory: Path) -> bool:
    """Return whether the versions in a recorded run are known to count the updates of each key."""
    from splitbrain.harness.clients.base import COUNTED
    from splitbrain.harness.stored_runs.run import read_test
    from splitbrain.harness.systems import SYSTEMS

    name = read_test(directory).system or "raft"  # old records name no system, since there was only Raft
    return name in SYSTEMS and SYSTEMS[name].versions == COUNTED


def _read_recorded_isolation(path: Path, model: str) -> str | None:
    """Return the isolation level at which a recorded run was checked, or None if the path is no run of transactions."""
    if not path.is_dir() or model not in ("auto", *TRANSACTION_MODELS):
        return None
    from splitbrain.harness.stored_runs.run import read_isolation_level

    return read_isolation_level(path)


def _read_recorded_consistency(path: Path, model: str) -> str | None:
    """Return the consistency that the adapter of a recorded run declared, or None if it does not apply."""
    if not path.is_dir() or model not in ("auto", *EVENTUAL_MODELS, *WATCH_MODELS):
        return None
    from splitbrain.harness.stored_runs.run import read_test

    return read_test(path).consistency


def _load_recorded_workload(
    directory: Path, isolation: str | None = None, consistency: str | None = None
) -> Workload | None:
    """Return the workload of a run, or None if the model should be guessed from the history instead.

    Guessing gives the same verdict for registers, and is the only option for a history without a run. Custom code that
    a run names is never loaded.
    """
    if not directory.is_dir():
        return None
    # Imported only for directories: the import takes longer than checking most histories.
    from splitbrain.harness.stored_runs.run import read_test
    from splitbrain.harness.workloads import WORKLOADS
    from splitbrain.harness.workloads.register import Register

    name = read_test(directory).workload
    if name not in WORKLOADS or WORKLOADS[name].check is Register.check:
        return None
    workload = WORKLOADS[name]()
    workload.isolation = isolation
    workload.consistency = consistency
    if consistency is not None and not workload.can_check(consistency):
        return None
    return workload if isolation is None or workload.has_transactions else None
