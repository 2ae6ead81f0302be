"""Audit a campaign: compare its runs with its plan and with its summary.

A planned run may be absent for one reason only: the campaign ended by its budget before its turn, and the summary does
not list it. Any other run that is absent, unreadable or contradictory is `missing`, and the campaign is not valid.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from splitbrain.checkers.result import Verdict, merge
from splitbrain.harness import untrusted_files
from splitbrain.harness.campaign.directory import CampaignDirectory, Definition
from splitbrain.harness.campaign.expand_plan import shard_of
from splitbrain.harness.campaign.gate import PlannedRuns
from splitbrain.harness.catalogue.cells import Job
from splitbrain.harness.catalogue.legacy_names import renamed_text
from splitbrain.harness.catalogue.row import Row, counts_of
from splitbrain.harness.catalogue.row_builder import RunRecord, job_and_attempt, missing_file, read_record
from splitbrain.harness.escape import short
from splitbrain.harness.store import save, sync
from splitbrain.harness.untrusted_files import BadRecord, Count, Integer


class RunSummary(msgspec.Struct, frozen=True, omit_defaults=True):
    """One run in a campaign's summary."""

    run: str
    env: str
    seed: Integer | None
    verdict: str
    signature: str | None
    seconds: float
    cell: str
    ended: str
    other_signatures: tuple[str, ...] = ()


class Summary(msgspec.Struct, frozen=True):
    """The result of a campaign, as in `summary.json`. `runs` has fewer than `planned` if a budget ended the campaign.

    `missing` lists the runs that are absent, unreadable or contradictory; with any of them the verdict is not valid.
    `tested` names the systems.
    """

    campaign: str
    verdict: Verdict
    counts: Mapping[str, Count]
    planned: Count
    runs: Sequence[RunSummary]
    missing: Sequence[str] = ()
    tested: Sequence[str] = ()


class Audit(msgspec.Struct, frozen=True, kw_only=True):
    """The rows that count, in order of time, and the plan that they are held against.

    `records` are the runs without any problem. `problems` is what is missing, apart from shards that were not merged.
    """

    definition: Definition
    planned: PlannedRuns
    rows: Sequence[Row]
    records: Sequence[RunRecord]
    problems: Sequence[str]


def audit(campaign: CampaignDirectory, ending: bool = False) -> Audit:
    """Return the audit of a campaign. `ending`: it has just finished, and its summary is still to be written.

    Raises `UsageError` if its definition is unreadable.
    """
    definition = campaign.definition()
    jobs = {job.key: job for job in definition.jobs()}
    found = [(record, _problem(record, definition, jobs)) for record in map(read_record, campaign.runs())]
    problems = {record.run.name: problem for record, problem in found if problem is not None}
    counted = [record for record, problem in found if record.finished and (problem is None or _planned(record, jobs))]
    problems |= _repeated(counted)
    finished = ending or campaign.finished
    if finished:
        for record, _ in found:
            if record.row is None:
                problems.setdefault(record.run.name, "row.json is missing")
    rows = {record.run.name: record.row for record in counted if record.row is not None}
    unmerged = _unmerged(definition, jobs, {record.job for record in counted})
    sentences = [f"{short(name)}: {problem}" for name, problem in problems.items()]
    if finished and not ending:
        sentences += _compare_with_summary(campaign, rows, problems, len(jobs), unmerged)
    cells = list({job.number: job.cell for job in jobs.values()}.values())
    return Audit(
        definition=definition,
        planned=PlannedRuns(cells, len(jobs), finished, [*sentences, *unmerged], definition.began, definition.shard),
        rows=sorted(rows.values(), key=lambda row: (row.began, row.run)),
        records=[record for record in counted if record.run.name not in problems],
        problems=sentences,
    )


def write_summary(campaign: CampaignDirectory) -> Summary:
    """Save and return the summary of a campaign that has finished."""
    found = audit(campaign, ending=True)
    summary = summarise(campaign, found.planned.runs, found.rows, found.planned.missing)
    save(campaign.summary, summary)
    sync(campaign.summary, campaign.path)
    return summary


def summarise(campaign: CampaignDirectory, planned: int, rows: Sequence[Row], missing: Sequence[str]) -> Summary:
    """Return the summary of a campaign's runs so far."""
    unknown = [Verdict.UNKNOWN] if missing else []
    return Summary(
        campaign=str(campaign.path),
        verdict=merge([*unknown, *(row.verdict.verdict for row in rows)]),
        counts=counts_of(rows),
        planned=planned,
        runs=[
            RunSummary(
                run=str(campaign.store / row.run),
                env=row.cell.env,
                seed=row.seed,
                verdict=row.verdict.value,
                signature=None if row.signature is None else str(row.signature),
                seconds=row.seconds,
                cell=str(row.cell),
                ended=row.ended,
                other_signatures=tuple(map(str, row.signatures[1:])),
            )
            for row in rows
        ],
        missing=list(missing),
        tested=list(dict.fromkeys(row.cell.tested for row in rows)),
    )


# -- runs against the plan


def _problem(record: RunRecord, definition: Definition, jobs: Mapping[str, Job]) -> str | None:
    """Return what is wrong with a run: with its own files, or with its place in this campaign."""
    key, attempt = job_and_attempt(record.run.name)
    job, assignment = jobs.get(key), record.assignment
    if job is None:
        return "not in the plan"
    if assignment is None:
        return record.problem
    if (assignment.campaign, assignment.job, assignment.attempt) != (definition.campaign, key, attempt):
        return "job.json belongs to another run"
    if (assignment.cell, assignment.seed) != (job.cell, job.seed):
        return "the cell or seed in job.json differs from the plan"
    return record.problem or missing_file(record)


def _planned(record: RunRecord, jobs: Mapping[str, Job]) -> bool:
    """Return whether the plan has this very run, so that its row counts even if something is wrong with it."""
    job = jobs.get(record.job)
    return job is not None and record.row is not None and record.row.cell_and_seed == (job.cell, job.seed)


def _repeated(records: Iterable[RunRecord]) -> dict[str, str]:
    """Return the runs whose job has finished more than once: only an unfinished attempt is ever repeated."""
    runs = [(record.run.name, record.job) for record in records]
    counts = Counter(job for _, job in runs)
    return {name: "its job has another finished run" for name, job in runs if counts[job] > 1}


def _unmerged(definition: Definition, jobs: Mapping[str, Job], made: set[str]) -> list[str]:
    """Return a sentence for each shard that was not merged."""
    if not definition.parts:
        return []
    count = max(count for _, count in definition.parts)
    absent = sorted(set(range(1, count + 1)) - {index for index, _ in definition.parts})
    sentences = []
    for index in absent:
        keys = [job.key for job in shard_of(list(jobs.values()), index, count) if job.key not in made]
        sentences += [f"shard {index} of {count}: {len(keys)} runs were not merged"] if keys else []
    return sentences


# -- runs against the summary


def _compare_with_summary(
    campaign: CampaignDirectory,
    rows: Mapping[str, Row],
    problems: Mapping[str, str],
    planned: int,
    unmerged: Sequence[str],
) -> Iterator[str]:
    """Yield where the summary differs from the runs."""
    try:
        summary = untrusted_files.load(campaign.summary, Summary)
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
        elif row is not None and (row.seed, renamed_text(str(row.cell))) != (run.seed, renamed_text(run.cell)):
            yield f"{short(name)}: the cell or seed in summary.json differs"
    yield from (f"{short(name)}: not in summary.json" for name in rows if name not in listed and name not in problems)
    yield from _self_contradictions(summary, len(listed), planned)


def _self_contradictions(summary: Summary, distinct: int, planned: int) -> Iterator[str]:
    """Yield where the summary contradicts itself or the definition."""
    listed = Counter(run.verdict for run in summary.runs)
    counts = {name: count for name, count in summary.counts.items() if count}
    if counts != dict(listed) or distinct != len(summary.runs):
        claimed = ", ".join(f"{count} {short(name, 40)}" for name, count in counts.items()) or "none"
        yield f"summary.json counts {claimed}, which is not what it lists ({len(summary.runs)} runs)"
    verdicts = [*(Verdict.UNKNOWN for _ in summary.missing), *map(_verdict, listed)]
    if merge(verdicts) is not summary.verdict:
        yield f"summary.json says {summary.verdict}, which does not follow from the runs it lists"
    if summary.planned != planned:
        yield f"summary.json has {summary.planned} planned runs, campaign.json {planned}"


def _verdict(outcome: str) -> Verdict:
    return Verdict(outcome) if outcome in list(Verdict) else Verdict.UNKNOWN
