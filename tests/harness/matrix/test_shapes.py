"""Four laws of recovery hold for every shape of cluster, and for every workload that stores data.

1. A correct system is valid.
2. A harmed system is invalid.
3. Adding a defect never improves a verdict.
4. If a defect fails the gate, it still does so together with another defect that a baseline accepts.

`support.defects.shaped_rules` has the shapes and the defects, and `support.defects.shaped_cases` runs one case by hand.
Whether a system was harmed is decided from what its server has logged, and never from the audit, which is under test.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.run.final_phase import FinalPhase
from support.defects import shaped_cases as cases
from support.defects.shaped_cases import CELLS, PLAIN, STORING_WORKLOADS, Case, play
from support.defects.shaped_rules import DEFECTS, HANDICAPS, LATE_KEYS, SHAPES
from support.runs.gated_runs import apply_gate

needs_simulator = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")


def check_case(case, directory):
    """Assert the first two laws, and return the outcome."""
    outcome = play(case, directory)
    broken_law = outcome.find_broken_law()
    assert broken_law is None, f"{broken_law}: {outcome}\nin tests, run: python -m support.defects.shaped_cases {case}"
    return outcome


def check_cell(cell, directory):
    outcome = check_case(cell, directory)
    assert outcome.taken.keys() == set(cell.flaws), f"the cell is vacuous: {outcome}"


def check_added_flaw(case, flaw, directory):
    before = check_case(case, directory)
    after = check_case(replace(case, flaws=(*case.flaws, flaw)), directory)
    # A flaw changes what the workload does, which may then overwrite a lost key before anything could have read it.
    if after.hidden_losses & set(before.harms):
        return
    if flaw in HANDICAPS and LATE_KEYS.keys() >= set(before.harms):
        return  # no key is updated unread, and the defect may end before its read
    assert after.severity >= before.severity or not before.harms, f"{before}\n{after}"


def check_accepted_flaw(case, flaw, directory):
    """Assert the fourth law for a baseline that accepts the failures of the case."""
    accepted = play(case, directory)
    alone = play(replace(case, flaws=(flaw,)), directory)
    both = play(replace(case, flaws=(*case.flaws, flaw)), directory)
    decision = apply_gate(both.run, accepted.run)
    if apply_gate(alone.run, accepted.run).verdict == "invalid" and flaw in both.harms:
        assert not decision.passed, f"the gate has passed: {both}\nalthough this fails it: {alone}"


# -- the matrix

SAMPLE = ["lock/leader/none", "log/partial/middle-lost"]


@needs_simulator
@pytest.mark.integration
@pytest.mark.parametrize("name", SAMPLE)
def test_the_laws_hold_in_a_sample(tmp_path, name):
    check_cell(Case.parse(name), tmp_path)


@needs_simulator
@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("cell", CELLS, ids=str)
def test_the_laws_hold(tmp_path, cell):
    check_cell(cell, tmp_path)


@needs_simulator
@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize("workload", ["register", "eventual-register", "watch"])
@pytest.mark.parametrize("shape", ["partial", "hash", "range", "leader", "witness", "late-joiner"])
def test_a_correct_system_is_valid_without_faults(tmp_path, shape, workload):
    # Such a run has no survey, so its audit rests on the few keys of the workload.
    cases.run_steps(Case(workload, shapes=(shape,)), ["wait 3s"], tmp_path).assert_valid()


@needs_simulator
@pytest.mark.slow
def test_a_node_that_hangs_gives_a_late_key_no_more_time(tmp_path):
    name = "lock/witness+followers-hang/late-old-keys work_s=1 rate=25 concurrency=9 seed=34"
    check_cell(Case.parse(name), tmp_path)


@needs_simulator
@pytest.mark.slow
def test_the_largest_value_is_repeated_on_a_key_that_holds_data(tmp_path):
    name = "eventual-register/partial+late-joiner/old-large-refused moment_s=0.5 work_s=3 rate=120 concurrency=12"
    check_cell(Case.parse(f"{name} seed=3"), tmp_path)


# -- combinations


@st.composite
def draw_cases(draw, **options):
    return cases.draw_case(lambda values: draw(st.sampled_from(values)), **options)


@st.composite
def draw_additions(draw):
    case = draw(draw_cases(flaw_counts=[1]))
    return case, draw(st.sampled_from(cases.list_addable_flaws(case)))


def limit_examples(count):
    # Each example takes seconds, so shrinking would outlast the test's timeout. A case is only one line anyway.
    return settings(max_examples=count, phases=[Phase.generate])


has_many_runs = pytest.mark.timeout(3600)  # on a busy machine, a run that fails may take most of a minute


@needs_simulator
@pytest.mark.integration
@limit_examples(2)
@given(case=draw_cases())
def test_the_laws_hold_in_a_few_combinations(tmp_path_factory, case):
    check_case(case, tmp_path_factory.mktemp("case"))


@needs_simulator
@pytest.mark.slow
@has_many_runs
@limit_examples(40)
@given(case=draw_cases())
def test_the_laws_hold_in_many_combinations(tmp_path_factory, case):
    check_case(case, tmp_path_factory.mktemp("case"))


@needs_simulator
@pytest.mark.integration
def test_an_added_defect_does_not_improve_the_verdict_of_a_sample(tmp_path):
    check_added_flaw(Case.parse("register/any/deletes-ignored"), "third-read-only", tmp_path)


@needs_simulator
@pytest.mark.slow
@has_many_runs
@limit_examples(15)
@given(addition=draw_additions())
def test_added_defects_improve_no_verdict(tmp_path_factory, addition):
    check_added_flaw(*addition, tmp_path_factory.mktemp("case"))


# -- accepted failures


@st.composite
def draw_pairs_of_defects(draw):
    case = replace(draw(draw_cases(flaw_counts=[0])), preload=draw(st.sampled_from([0, 0, 100])))
    defects = [name for name in cases.list_addable_flaws(case) if name not in HANDICAPS]
    accepted, other = draw(st.permutations(defects))[:2]
    is_preload_possible = case.workload != "bank" and "declared-quota" not in case.shapes
    return replace(case, flaws=(accepted,), preload=case.preload if is_preload_possible else 0), other


@needs_simulator
@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "flaw"),
    [
        ("scan/declared-quota/dead-replica fault=pause moment_s=2.0 work_s=3 concurrency=9 seed=74", "deletes-ignored"),
        # A key whose delete was ignored can be written again, which looks like a quota.
        ("register/followers-hang+partial/deletes-ignored moment_s=0.0 work_s=3 concurrency=12 seed=70", "no-new-keys"),
        (
            "register/idle-timeout+size-limit/old-ignored fault=restart moment_s=2.0 work_s=3 rate=120 concurrency=12"
            " seed=81 has_one_error=False",
            "old-large-refused",
        ),
        # The retries of the refused kind fall back on old keys, and must not overwrite a lost write unnoticed.
        (
            "eventual-register/size-limit/one-kind-refused fault=partition moment_s=0.0 work_s=3 rate=25 concurrency=12"
            " seed=2",
            "oldest-lost",
        ),
        # The last tries of the accepted failure must not outlast the other defect.
        (
            "scan/hash+partial/one-kind-refused fault=pause moment_s=0.5 work_s=3 rate=120 concurrency=9 seed=82",
            "late-old-keys",
        ),
        # Nor may its retries use up the timeout unnoticed.
        ("register/any/no-new-keys work_s=1", "late-old-keys"),
        ("register/any/third-read-only work_s=1 preload=100", "late-at-one"),
        ("register/any/one-kind-refused work_s=1 preload=100", "late-old-keys"),
        ("register/any/stall work_s=1", "late-at-one"),
        ("at-least-once-queue/rate-limit/stall work_s=1 rate=120 seed=64 has_one_error=False", "late-old-keys"),
    ],
)
def test_an_accepted_failure_hides_no_other_in_a_sample(tmp_path, name, flaw):
    check_accepted_flaw(Case.parse(name), flaw, tmp_path)


@needs_simulator
@pytest.mark.slow
@has_many_runs
@limit_examples(15)
@given(pair=draw_pairs_of_defects())
def test_an_accepted_failure_hides_no_other(tmp_path_factory, pair):
    check_accepted_flaw(*pair, tmp_path_factory.mktemp("case"))


# -- the audits between closing faults


@pytest.fixture
def repeated_audits(monkeypatch):
    """End runs with the audits of a look at every copy. The store could not survive the closing faults themselves."""

    async def examine_all_keys(phase):
        phase._include_all_keys()
        if await phase.confirm_service() and await phase.confirm_service():
            await phase.examine()

    monkeypatch.setattr(FinalPhase, "examine_all_keys", examine_all_keys)


@needs_simulator
@pytest.mark.slow
@pytest.mark.usefixtures("repeated_audits")
@pytest.mark.parametrize(
    "name",
    [
        # The new keys of these audits must neither thin out the sample, nor use up the time of slow streams.
        "queue/followers-hang+hash/old-ignored fault=restart moment_s=0.5 work_s=3 rate=120 seed=61",
        "watch/followers-hang+witness/sluggish moment_s=2.0 work_s=1 seed=87",
    ],
)
def test_the_laws_hold_after_repeated_audits(tmp_path, name):
    check_case(Case.parse(name), tmp_path)


# -- what the cells cover

PAIRS = [(shape, workload) for shape in (PLAIN, *SHAPES) for workload in STORING_WORKLOADS]


def find_axes(cell):
    return (cell.shapes or [PLAIN])[0], cell.workload


def test_each_shape_meets_each_workload_with_and_without_a_defect():
    correct = {find_axes(cell) for cell in CELLS if not cell.flaws}
    broken = {find_axes(cell) for cell in CELLS if cell.flaws}
    assert correct == broken == {pair for pair in PAIRS if cases.suits(*pair)}


def test_each_defect_meets_each_shape_and_each_workload_that_it_can_harm():
    covered = {(flaw, value) for cell in CELLS for flaw in cell.flaws for value in find_axes(cell)}
    harmful = [(name, pair) for pair in PAIRS if cases.suits(*pair) for name in DEFECTS if cases.must_harm(name, *pair)]
    assert covered == {(name, value) for name, pair in harmful for value in pair}
    assert {name for name, _ in covered} == set(DEFECTS)


@given(draw_cases())
@settings(max_examples=20)
def test_the_name_of_a_case_repeats_it(case):
    assert Case.parse(str(case)) == case
