"""Check that a campaign is complete: compare its runs with its plan and with its summary.

A planned run may be absent only if the campaign's budget ran out before the run started and the summary does not list
it. Any other run that is absent, unreadable or contradictory is reported as `missing`, and the campaign is then not
valid.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness.campaign.directory import CampaignDirectory, Definition
from splitbrain.harness.campaign.gate.decision import PlannedRuns
from splitbrain.harness.campaign.plan.expand import select_shard
from splitbrain.harness.campaign.summary import Summary
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.placeholders import could_stand_for
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.stored_runs.jobs import Cell, Job
from splitbrain.harness.stored_runs.legacy import upgrade_text
from splitbrain.harness.stored_runs.row import Row
from splitbrain.harness.stored_runs.verification import RunRecord, find_missing_file, read_record


class Completeness(msgspec.Struct, frozen=True, kw_only=True):
    """The result of comparing a campaign's runs with its plan.

    `rows` are the finished runs in order of their start times, and `records` are the finished runs that have no
    problem. `problems` describes the missing and damaged runs, except those of shards that were not merged.
    """

    definition: Definition
    planned: PlannedRuns
    rows: Sequence[Row]
    records: Sequence[RunRecord]
    problems: Sequence[str]


def check_completeness(campaign: CampaignDirectory, before_summary: bool = False) -> Completeness:
    """Compare the runs of a campaign with its plan and summary. Raises `UsageError` if its definition is unreadable.

    Set `before_summary` if the campaign has just finished and its summary has not been written yet.
    """
    definition = campaign.definition()
    jobs = {job.key: job for job in definition.jobs()}
    checked = [(record, _find_problem(record, definition, jobs)) for record in map(read_record, campaign.runs())]
    problems = {record.run.name: problem for record, problem in checked if problem is not None}
    counted = [
        record
        for record, problem in checked
        if record.finished and (problem is None or _matches_planned_job(record, jobs))
    ]
    completing = [record for record in counted if record.row is not None and record.row.completes_job]
    problems |= _find_repeated_jobs(completing)
    finished = before_summary or campaign.finished
    if finished:
        for record, _ in checked:
            if record.row is None:
                problems.setdefault(record.run.name, "row.json is missing")
    rows = {record.run.name: record.row for record in counted if record.row is not None}
    unmerged = _describe_unmerged_shards(definition, jobs, {record.job for record in completing})
    messages = [f"{short(name)}: {problem}" for name, problem in problems.items()]
    if finished and not before_summary:
        messages += _compare_with_summary(campaign, rows, problems, len(jobs), unmerged)
    cells = list({job.number: job.cell for job in jobs.values()}.values())
    return Completeness(
        definition=definition,
        planned=PlannedRuns(cells, len(jobs), finished, [*messages, *unmerged], definition.began, definition.shard),
        rows=sorted(rows.values(), key=lambda row: (row.began, row.run)),
        records=[record for record in counted if record.run.name not in problems],
        problems=messages,
    )


# -- comparing runs with the plan


def _find_problem(record: RunRecord, definition: Definition, jobs: Mapping[str, Job]) -> str | None:
    """Return an error message if a run's files are damaged or missing, or it does not belong to this campaign."""
    job = jobs.get(record.job)
    assignment = record.assignment
    if job is None:
        return "not in the plan; move it out of the campaign"
    if assignment is None:
        return record.problem
    if not record.belongs_to(definition.campaign):
        return "job.json belongs to another run"
    if (assignment.cell, assignment.seed) != (job.cell, job.seed):
        return "the cell or seed in job.json differs from the plan"
    if record.problem is None and record.row is not None and record.row.awaits_check:
        return f"it has not been checked: {record.row.unchecked}; resume the campaign, or delete the run"
    return record.problem or find_missing_file(record)


def _matches_planned_job(record: RunRecord, jobs: Mapping[str, Job]) -> bool:
    """Return whether the run's job, cell and seed are in the plan. Its row then counts even if it has a problem."""
    job = jobs.get(record.job)
    return job is not None and record.row is not None and record.row.cell_and_seed == (job.cell, job.seed)


def _find_repeated_jobs(records: Iterable[RunRecord]) -> dict[str, str]:
    """Return an error by run name for jobs that finished more than once. Only unfinished attempts may be repeated."""
    runs = [(record.run.name, record.job) for record in records]
    counts = Counter(job for _, job in runs)
    return {name: "another finished run has the same cell and seed" for name, job in runs if counts[job] > 1}


def list_absent_shards(parts: Sequence[tuple[int, int]]) -> list[int]:
    """Return the indexes that the finest split among these (index, count) pairs lacks.

    Shard 1 of 2 does not stand in for shard 1 of 3, because it has other runs.
    """
    count = max(count for _, count in parts)
    return [index for index in range(1, count + 1) if (index, count) not in parts]


def _describe_unmerged_shards(definition: Definition, jobs: Mapping[str, Job], finished_jobs: set[str]) -> list[str]:
    """Return a message for each shard that a merged campaign lacks.

    These messages are stored in `summary.json`, and `_compare_with_summary` removes the stored duplicates by comparing
    strings. Keep their wording.
    """
    if not definition.parts:
        return []
    count = max(count for _, count in definition.parts)
    messages = []
    for index in list_absent_shards(definition.parts):
        keys = [job.key for job in select_shard(list(jobs.values()), index, count) if job.key not in finished_jobs]
        if keys:
            messages.append(f"shard {index} of {count}: {len(keys)} runs were not merged")
    return messages


# -- comparing runs with the summary


def _compare_with_summary(
    campaign: CampaignDirectory,
    rows: Mapping[str, Row],
    problems: Mapping[str, str],
    planned: int,
    unmerged: Sequence[str],
) -> Iterator[str]:
    """Yield a message for each difference between `summary.json` and the runs on disk, and for its own contradictions.

    Also yields the summary's `missing` lines, except those in `unmerged`. Runs in `problems` are not reported as
    absent.
    """
    try:
        summary = untrusted.load(campaign.summary, Summary)
    except BadRecord as error:
        yield f"{campaign.summary.name}: {error.reason}"
        return
    yield from (line for line in summary.missing if line not in unmerged)
    listed = {run.run.rpartition("/")[2]: run for run in summary.runs}
    for name, run in listed.items():
        row = rows.get(name)
        if row is None and name not in problems:
            yield f"{short(name)}: missing, but {short(run.verdict)} in summary.json"
        elif row is not None and row.verdict.value != run.verdict:
            yield f"{short(name)}: {row.verdict}, but {short(run.verdict)} in summary.json"
        elif row is not None and (row.seed != run.seed or not _describes(run.cell, row.cell)):
            yield f"{short(name)}: the cell or seed in summary.json differs"
    yield from (f"{short(name)}: not in summary.json" for name in rows if name not in listed and name not in problems)
    yield from _find_summary_inconsistencies(summary, len(listed), planned)


def _describes(text: str, cell: Cell) -> bool:
    return could_stand_for(upgrade_text(text), upgrade_text(cell.key))


def _find_summary_inconsistencies(summary: Summary, distinct_runs: int, planned: int) -> Iterator[str]:
    """Yield a message for each way in which the summary contradicts itself or the campaign's definition."""
    listed = Counter(run.verdict for run in summary.runs)
    counts = {name: count for name, count in summary.counts.items() if count}
    if counts != dict(listed) or distinct_runs != len(summary.runs):
        claimed = ", ".join(f"{count} {short(name, 40)}" for name, count in counts.items()) or "none"
        yield f"summary.json counts {claimed}, which is not what it lists ({len(summary.runs)} runs)"
    verdicts = [*(Verdict.UNKNOWN for _ in summary.missing), *map(_parse_verdict, listed)]
    if merge(verdicts) is not summary.verdict:
        yield f"summary.json says {summary.verdict}, which does not follow from the runs it lists"
    if summary.planned != planned:
        yield f"summary.json has {summary.planned} planned runs, campaign.json {planned}"


def _parse_verdict(outcome: str) -> Verdict:
    """Return the verdict with this name, or unknown for any other outcome."""
    return Verdict(outcome) if outcome in list(Verdict) else Verdict.UNKNOWN
