"""The order and the length of an exploring campaign's first runs, and what it says about the profiles that it missed.

Except in the last test, the runs are made up, and take their time on a fake clock.
"""

import heapq
import json
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.campaign import create
from splitbrain.harness.campaign.completeness import check_completeness
from splitbrain.harness.campaign.estimate import estimate_campaign
from splitbrain.harness.campaign.gate.baseline import read_baseline, write_baseline
from splitbrain.harness.campaign.gate.decision import evaluate_gate
from splitbrain.harness.campaign.hook import FailureHook
from splitbrain.harness.campaign.merge import merge_shards
from splitbrain.harness.campaign.missed import MISSED_PROFILES
from splitbrain.harness.campaign.plan.expand import expand_jobs, select_shard
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.campaign.plan.schema import Gate
from splitbrain.harness.campaign.rotation import define_cells, list_first_jobs
from splitbrain.harness.campaign.runner import CampaignRunner
from splitbrain.harness.campaign.warnings import group_warnings
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.definition.profiles import ACTIONS, COMMON_PROFILES, REQUESTS
from splitbrain.harness.definition.variation import find_situation
from splitbrain.harness.report.campaign.files import write_campaign_reports
from splitbrain.harness.report.campaign.text import render_summary
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.files import load_row
from splitbrain.harness.stored_runs.jobs import Cell, parse_run_command
from splitbrain.harness.stored_runs.row import Outcome
from splitbrain.harness.stored_runs.verification import build_row, read_record
from support import SUPPORT
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.runs.campaigns import STALE
from support.runs.gateway_runs import ADAPTER

CELLS = [
    Cell(env="local", system="etcd", nodes=3, nemesis="explore"),
    Cell(env="local", system="etcd", nodes=1, nemesis="explore"),
    Cell(env="sim", nodes=3, nemesis="explore", time_limit=30.0),
    Cell(env="sim", nodes=3, nemesis="kill", time_limit=30.0),
]


def define_job(cell, seed):
    return define(Options(**cell.to_options(True)), seed, given=["nodes"])


@pytest.mark.integration
@settings(max_examples=20, deadline=None)
@given(
    cells=st.lists(st.sampled_from(CELLS), min_size=1, max_size=3, unique=True).filter(
        lambda cells: cells != CELLS[3:]
    ),
    first_seed=st.integers(0, 1 << 31),
    seed_count=st.integers(1, 40),
    shard=st.integers(1, 4).flatmap(lambda count: st.tuples(st.integers(1, count), st.just(count))),
    data=st.data(),
)
def test_failures_come_first_and_then_each_other_profile_once(cells, first_seed, seed_count, shard, data):
    seeds = range(first_seed, first_seed + seed_count)
    failed = data.draw(st.lists(st.tuples(st.sampled_from(cells), st.sampled_from(seeds)), max_size=3, unique=True))
    jobs = select_shard(expand_jobs(cells, seeds, failed), *shard)
    profiles = {job: define_job(job.cell, job.seed).profile for job in jobs}
    rotation = list_first_jobs(jobs, define_cells(cells, first_seed, True), seeds, failed)
    assert all(first.turn.profile == profiles[first.job] for first in rotation)

    retries = [job for job in jobs if (job.cell, job.seed) in failed]
    assert [first.job for first in rotation[: len(retries)]] == retries
    turns = [(first.job.cell, first.turn.profile) for first in rotation[len(retries) :]]
    owed = {(job.cell, profiles[job]) for job in jobs} - {(job.cell, profiles[job]) for job in retries}
    assert (set(turns), len(turns)) == (owed, len(owed))
    assert all(profile != ACTIONS for _, profile in turns[len(cells) :])


@pytest.mark.parametrize("first_seed", [1, 7])
def test_a_system_with_helpers_begins_with_requests_and_then_actions(first_seed):
    cells = [Cell(env="local", system=ADAPTER, nodes=3, nemesis="explore")]
    seeds = range(first_seed, first_seed + 40)
    rotation = list_first_jobs(expand_jobs(cells, seeds, ()), define_cells(cells, first_seed, True), seeds, ())
    assert [first.turn.profile for first in rotation[:2]] == [REQUESTS, ACTIONS]


def test_only_a_few_of_many_seeds_are_drawn(monkeypatch):
    drawn = []
    system = CELLS[0].system_class
    monkeypatch.setattr(system, "draw_tuning", classmethod(lambda *_: drawn.append(1) or {}))
    seeds = range(5, 100_005)
    rotation = list_first_jobs(expand_jobs(CELLS[:1], seeds, ()), define_cells(CELLS[:1], 5, True), seeds, ())
    assert len(drawn) < 2 * len(rotation) == 2 * len(COMMON_PROFILES)


@dataclass
class Machine:
    """An executor, a clock and a listener. A run takes its time limit and `overhead_s`, and is valid by default."""

    store: Path
    overhead_s: float = 25.0
    outcomes: dict = field(default_factory=dict)
    now_s: float = 0.0

    def plan(self, seeds="1..100", jobs=2, axes=None, **settings):
        axes = {"env": "local", "system": "etcd", "nodes": 3, "nemesis": "explore", **(axes or {})}
        return load_plan(None, {"axes": axes, "seeds": {"range": seeds}, "jobs": jobs, **settings})

    def run(self, shard=(1, 1), resume=False, may_shorten=True, **settings):
        self.tests, self.tasks, self.notices = [], [], []
        plan = self.plan(**settings)
        if not resume:
            self.campaign = create.create_campaign(self.store, plan, shard)
        hook = FailureHook(self.store, None)
        self._jobs = plan.jobs
        return CampaignRunner(self.campaign, plan, self._execute, self, hook, lambda: self.now_s, may_shorten).run()

    def _execute(self, tasks):
        running, source = [], iter(tasks)
        while True:
            while len(running) < self._jobs and (task := next(source, None)):
                row = self._make_row(task)
                heapq.heappush(running, (self.now_s + row.seconds, task.run, row))
            if not running:
                return
            self.now_s, run, row = heapq.heappop(running)
            save(run / "row.json", row)
            yield row

    def _make_row(self, task):
        options = task.assignment.to_options()
        test = define(Options(**options), task.assignment.seed, given=options)
        self.tasks.append(task)
        self.tests.append(test)
        outcome = Outcome(self.outcomes.get(test.profile, "valid"))
        ended = "crash" if outcome is Outcome.CRASH else "ended"
        row = build_row(task.store, task.run, task.assignment, outcome, ended, "", test.time_limit_s + self.overhead_s)
        if outcome is Outcome.VALID:
            return msgspec.structs.replace(row, profile=test.profile, keeps="row")
        return msgspec.structs.replace(row, signature=STALE if outcome is Outcome.INVALID else None)

    @property
    def profiles(self):
        return [test.profile for test in self.tests]

    @property
    def is_shortened(self):
        return [bool(task.assignment.turn and task.assignment.turn.is_shortened) for task in self.tasks]

    def campaign_started(self, planned, rows): ...

    def run_ended(self, row): ...

    def say(self, notice):
        self.notices.append(notice)


@pytest.fixture
def machine(tmp_path, monkeypatch):
    monkeypatch.setattr(create, "choose", lambda name: (name, ""))
    return Machine(tmp_path / "store")


def find_note(summary):
    return next((group for group in summary.warnings if group.name == MISSED_PROFILES), None)


def list_named(note, names):
    words = note.message.replace(",", " ").split()
    return {name for name in names if name in words}


@pytest.mark.integration
@pytest.mark.parametrize("seeds", ["1..100", "5..100"])
def test_a_short_campaign_begins_with_actions_and_has_every_profile(machine, seeds):
    summary = machine.run(seeds=seeds, budget={"wall_s": 300})
    assert machine.profiles[0] == ACTIONS
    assert set(machine.profiles[: len(COMMON_PROFILES)]) == set(COMMON_PROFILES)
    assert machine.tests[1].time_limit_s < min(machine.tests[0].time_limit_s, 30)
    assert not any(machine.is_shortened[len(COMMON_PROFILES) :])
    assert sum("--time-limit" in notice for notice in machine.notices) == 1
    assert (summary.verdict, find_note(summary), summary.missing) == ("valid", None, [])
    assert summary.runs[0].shortened_to_s == machine.tests[0].time_limit_s
    completeness = check_completeness(machine.campaign)
    assert (completeness.problems, {row.cell for row in completeness.rows}) == ([], set(completeness.planned.cells))


@pytest.mark.integration
@pytest.mark.parametrize(
    "settings",
    [
        {"time_limit_s": 30},
        {"axes": {"env": "sim", "system": "raft"}},
        {"may_shorten": False},
        {"budget": {"wall_s": 100, "runs": 2}},
        {"budget": {"runs": 3}},
    ],
)
def test_some_runs_are_never_shortened(machine, settings):
    machine.run(**{"budget": {"wall_s": 60}, **settings})
    assert machine.profiles[0] == ACTIONS
    assert not any(machine.is_shortened)


@pytest.mark.integration
def test_a_run_of_actions_may_take_its_time(machine):
    machine.run(budget={"runs": 1})
    (test,), (task,) = machine.tests, machine.tasks
    assert test.time_limit_s > 30
    assert task.limits.wall_s > test.time_limit_s + len(find_situation(test).actions) * test.recovery_limit_s


@pytest.mark.integration
def test_a_resumed_campaign_continues_the_rotation(machine):
    summary = machine.run(seeds="5..100", budget={"wall_s": 60})
    earlier = machine.profiles
    assert list_named(find_note(summary), COMMON_PROFILES) == set(COMMON_PROFILES) - set(earlier)
    summary = machine.run(seeds="5..100", budget={"wall_s": 240}, resume=True)
    assert sorted([*earlier, *machine.profiles][: len(COMMON_PROFILES)]) == sorted(COMMON_PROFILES)
    assert (find_note(summary), summary.missing) == (None, [])


@pytest.mark.integration
@pytest.mark.parametrize("budget", [{"runs": 12}, {"wall_s": 300}])
def test_no_failed_seed_gets_less_time_even_if_another_stands_for_its_failure(machine, budget):
    machine.outcomes = {"power": "invalid", "points-service": "invalid"}
    machine.run(budget=budget)
    had = {test.seed: test.time_limit_s for test in machine.tests[:12] if test.profile in machine.outcomes}
    machine.run(budget={"wall_s": 150})
    assert machine.profiles[0] in machine.outcomes
    assert machine.profiles[1] == ACTIONS
    assert machine.is_shortened[1]
    repeated = [test for test in machine.tests if test.profile in machine.outcomes]
    assert len(repeated) == 2
    assert all(test.time_limit_s >= had.get(test.seed, 30) for test in repeated)


@pytest.mark.integration
def test_a_shard_does_not_miss_the_profiles_of_another(machine, tmp_path):
    shards = []
    for index, runs in ((1, 6), (2, 5)):
        summary = machine.run(shard=(index, 2), budget={"runs": runs})
        assert (find_note(summary) is None) == (runs == 6)
        shards.append(machine.campaign)
    _, merged = merge_shards(shards, tmp_path / "whole", 0.0)
    assert (list_named(find_note(merged), COMMON_PROFILES), merged.missing) == ({"mix"}, [])


@pytest.mark.integration
def test_every_report_names_what_too_few_seeds_have_missed(machine):
    summary = machine.run(seeds="2..11")
    note = find_note(summary)
    actions = find_situation(machine.tests[0]).actions
    assert list_named(note, [*COMMON_PROFILES, *actions]) == {ACTIONS, "mix", *actions}
    assert ("seeds" in note.advice, "--wall" in note.advice, note.may_be_damage) == (True, False, False)
    assert MISSED_PROFILES in summary.coverage["etcd"].warnings
    write_campaign_reports(machine.campaign)
    files = (machine.campaign.summary, machine.campaign.page)
    assert all(note.message in text for text in ("\n".join(render_summary(summary)), *map(Path.read_text, files)))


@pytest.mark.integration
@pytest.mark.parametrize("outcome", ["crash", "unknown", "invalid"])
def test_actions_are_named_if_their_run_ended_early_and_no_other_called_them(machine, outcome):
    machine.outcomes = {ACTIONS: outcome}
    machine.run(seeds="1..12")
    called, *others = actions = find_situation(machine.tests[0]).actions
    *rows, last = check_completeness(machine.campaign).rows
    (note,) = group_warnings([*rows, msgspec.structs.replace(last, faults={called: 1})])
    assert list_named(note, actions) == set(others)


@pytest.mark.integration
def test_the_note_fails_a_gate_on_all_warnings_until_it_is_accepted(machine, tmp_path):
    def passes(rows, baseline=None, level="all"):
        decision = evaluate_gate(rows, Gate(fail_on_warnings=level), *([baseline] if baseline else []))
        return next(finding.verdict == "valid" for finding in decision.findings if finding.check == "warnings")

    machine.run(seeds="1..3")
    rows = check_completeness(machine.campaign).rows
    old_rows = [msgspec.structs.replace(row, turn=None) for row in rows]
    assert not passes(rows)
    assert not passes(rows, write_baseline(tmp_path / "known.json", old_rows))
    assert passes(rows, level="damage")
    assert passes(old_rows)
    write_baseline(tmp_path / "known.json", rows)
    assert passes(rows[:2], read_baseline(tmp_path / "known.json"))


@pytest.mark.integration
def test_a_row_must_agree_with_its_assignment_about_the_time(machine):
    machine.run(budget={"wall_s": 1})
    run = machine.tasks[0].run
    row = json.loads((run / "row.json").read_text())
    row["turn"]["is_shortened"] = False
    save(run / "row.json", row)
    assert read_record(run).problem


@pytest.mark.integration
@pytest.mark.parametrize(
    ("wall_s", "is_shortened", "misses"), [(60, True, True), (300, True, False), (900, False, False)]
)
def test_the_dry_run_tells_what_will_happen(machine, wall_s, is_shortened, misses):
    estimate = estimate_campaign(machine.plan(budget={"wall_s": wall_s}), machine.store, (1, 1))
    summary = machine.run(budget={"wall_s": wall_s})
    assert estimate.shortened_to_s == (pytest.approx(machine.tests[1].time_limit_s, abs=2) if is_shortened else None)
    assert bool(estimate.missed_profiles) == bool(find_note(summary)) == misses


@pytest.mark.slow
def test_a_campaign_of_a_few_seconds_finds_the_action_that_loses_data(tmp_path):
    require_layers("disk")
    system = ("--system", SUPPORT / "defects" / "maintained_store.py", "--tuning", "bug=forget")
    options = "--env local --nodes 1 --nemesis explore,-schedule,-bounce,-upgrade,-shutdown --recovery-timeout 3"
    done = run_command(tmp_path, "campaign", *system, *options.split(), "--seeds", "2..100", "--wall", 3, "--json")
    assert done.returncode == 1, done.stdout + done.stderr
    first, *_ = json.loads(done.stdout)["runs"]
    assert (first["verdict"], first["profile"]) == ("invalid", ACTIONS)
    repeated, _ = parse_run_command(load_row(Path(first["run"])).command)
    assert repeated.time_limit == first["shortened_to_s"] < 30
