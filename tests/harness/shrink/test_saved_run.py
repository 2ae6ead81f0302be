"""Which run `shrink` saves, and what it says about that run. The simulator stands in for real nodes."""

from __future__ import annotations

import html
import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.shrink import write_shrunk_reports
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.report.shrink import render_comparison, render_shrink_summary, render_shrunk_run
from splitbrain.harness.shrink.comparison import add_comparison, count_counterexample
from splitbrain.harness.shrink.original import read_failure
from splitbrain.harness.shrink.real_nodes import clusters as clusters_module
from splitbrain.harness.shrink.real_nodes.candidate import Candidate, Episode, PlannedFault
from splitbrain.harness.shrink.real_nodes.clusters import FreshClusters
from splitbrain.harness.shrink.simulator import save_shrunk_run
from splitbrain.harness.shrink.summary import SHRUNK, SUMMARY, SavedRun, Size, Summary
from splitbrain.harness.store import claim_directory
from splitbrain.harness.stored_runs.artefact import read_artefact
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case

STEPS = ["wait 500ms", "start partition on leader", "wait 2s"]
TEST = define_case(seed=1, nodes=3, rate=30, time_limit=10, tuning="reads=local", scenario=STEPS)
CANDIDATE = Candidate(3, 6, 30, True, (PlannedFault("partition", 0, 2, (0,)),))


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return run_case(TEST, tmp_path_factory.mktemp("store"))


@pytest.fixture
def failure(original, tmp_path):
    return read_failure(shutil.copytree(original.directory, tmp_path / "test" / "1"), "linearizable")


def change_violation(run, **fields):
    results = json.loads((run / "results.json").read_text())
    results["checks"]["linearizable"]["violation"] |= fields
    (run / "results.json").write_text(json.dumps(results))


def begin_summary(failure):
    return Summary(recorded_signature=failure.target.signature, before=failure.size, ended="done", runs=1, cpu_s=0)


# -- the choice


@pytest.fixture
def fresh(original, failure, tmp_path, monkeypatch):
    """Return clusters, and a function that lets an attempt end with that counterexample and number of faults."""
    (scratch := tmp_path / "scratch").mkdir()
    clusters = FreshClusters(TEST, failure.target, scratch, 0, lambda text: None, max_faults=20)

    def attempt(left_out, faults, candidate=CANDIDATE, test=TEST):
        def pretend(test, directory, say):
            shutil.copytree(original.directory, directory.path, dirs_exist_ok=True)
            (directory.path / "n1" / "data").mkdir(parents=True, exist_ok=True)
            change_violation(directory.path, left_out=left_out)
            return replace(original.results, faults=original.results.faults[:1] * faults)

        monkeypatch.setattr(clusters_module, "run_test", pretend)
        clusters.run(candidate, test, 1)
        return scratch / str(clusters.count)

    return clusters, attempt


def test_only_the_attempt_with_the_smallest_counterexample_and_then_the_fewest_faults_remains(fresh):
    clusters, attempt = fresh
    paths = [attempt(38, 1), attempt(0, 18), attempt(0, 3), attempt(0, 6), attempt(5, 1)]
    attempt(0, 1, test=replace(TEST, recovery_limit_s=1))
    assert [clusters.failed_runs[CANDIDATE].path] == list(paths[0].parent.iterdir()) == [paths[2]]


def test_a_run_with_more_faults_than_the_original_is_never_the_result(fresh):
    clusters, attempt = fresh
    other = replace(CANDIDATE, clients=3)
    attempt(0, 21)
    assert clusters.choose_result(CANDIDATE) is None
    attempt(0, 2, other)
    assert clusters.choose_result(CANDIDATE) == other
    kept = attempt(38, 20)
    attempt(0, 21)
    assert clusters.failed_runs[clusters.choose_result(CANDIDATE)].path == kept


@pytest.mark.parametrize("drop_data", [False, True])
def test_attempts_drop_data_only_if_the_original_did(fresh, drop_data):
    clusters, attempt = fresh
    attempt(0, 1, test=replace(TEST, drop_data=True) if drop_data else TEST)
    assert bool(clusters.failed_runs[CANDIDATE].test.drop_data) == drop_data


def test_the_run_of_a_discarded_candidate_loses_its_data_and_gives_way_to_any_other(fresh):
    clusters, attempt = fresh
    other = replace(CANDIDATE, clients=3)
    paths = [attempt(0, 1), attempt(0, 1, other)]
    clusters.drop_data_except(other, None)
    assert [(path / "n1" / "data").exists() for path in paths] == [False, True]
    assert attempt(9, 9) == clusters.failed_runs[CANDIDATE].path


def test_an_amplified_episode_shows_its_rate():
    episode = Episode.from_scenario(CANDIDATE, tuple(STEPS), None).amplify()
    assert "120" in str(episode)


# -- the report


def test_a_counterexample_is_counted_in_full_and_other_failures_have_none(failure):
    size = count_counterexample(failure.run, failure.target.signature)
    change_violation(failure.run, left_out=100)
    assert count_counterexample(failure.run, failure.target.signature) == size + 100
    assert count_counterexample(failure.run, Signature("recovery", "standstill")) is None


def test_every_changed_option_is_named_and_no_other(failure):
    test = read_artefact(failure.run).definition
    assert add_comparison(begin_summary(failure), failure, test.tuning, replace(test, seed=2)).changes == {}
    other = replace(test, rate=120, concurrency=1, nodes=("n1",), operation_timeout_s=9, time_limit_s=20)
    assert add_comparison(begin_summary(failure), failure, "reads=lease", other).changes == {
        "rate": (30, 120),
        "concurrency": (test.concurrency, 1),
        "nodes": (3, 1),
        "tuning": ("reads=lease", "reads=local"),
        "operation_timeout": (test.operation_timeout_s, 9),
        "time_limit": (10, 20),
    }


@pytest.mark.parametrize(("original_size", "is_named"), [(2, True), (40, False), (None, False)])
def test_the_summary_has_the_faults_of_all_rounds_and_points_to_a_smaller_original(failure, original_size, is_named):
    summary = replace(begin_summary(failure), after=Size(3, 900, 3, 6, 2), saved=SavedRun(18, 6, 900, 12, 40))
    lines = render_comparison(replace(summary, original_run="/the/run", original_counterexample=original_size))
    assert f"faults {failure.size.faults} -> 18," in lines[0]
    assert any("/the/run" in line for line in lines) == is_named


@pytest.fixture
def shrunk(failure):
    """The summary of a shrunk run inside its original, as a campaign saves it."""
    test, run = replace(TEST, rate=40), claim_directory(failure.run.parent, failure.run / SHRUNK)
    summary = add_comparison(replace(begin_summary(failure), after=failure.size), failure, test.tuning, test)
    summary, saved = save_shrunk_run(summary, test, failure.target, run, Terminal().say)
    write_shrunk_reports(summary, saved, Terminal())
    return summary


@pytest.mark.slow
def test_every_report_says_what_the_saved_run_has(failure, shrunk):
    run = Path(shrunk.run)
    results = json.loads((run / "results.json").read_text())
    assert (shrunk.saved.faults, shrunk.saved.rounds) == (len(results["faults"]), len(results["rounds"]))
    assert shrunk.saved.counterexample == len(results["checks"]["linearizable"]["violation"]["window"])
    assert shrunk.changes == {"rate": (30, 40)}
    texts = [html.unescape((run / name).read_text()) for name in ("timeline.txt", "report.html")]
    texts += ["\n".join(lines) for lines in (render_shrink_summary(shrunk), render_shrunk_run(failure.run))]
    assert all("\n".join(render_comparison(shrunk)[:3]) in text for text in texts)


@pytest.mark.slow
def test_a_stored_summary_is_not_trusted_and_may_be_old(failure, shrunk):
    file = Path(shrunk.run, SUMMARY)
    stored = json.loads(file.read_text())
    hostile = {"changes": {"<i>": ["\x1b[2J", None]}, "original_run": "/elsewhere", "original_counterexample": 1}
    file.write_text(json.dumps(stored | hostile))
    page, text = build_report(file.parent).render_html(), "\n".join(render_shrunk_run(failure.run))
    assert "&lt;i&gt;" in page
    assert not any(bad in shown for bad in ("\x1b", "/elsewhere") for shown in (page, text))
    assert any(line.endswith(str(failure.run)) for line in text.splitlines())
    file.write_text(json.dumps({name: stored[name] for name in stored.keys() - {"saved", *hostile}}))
    assert render_shrunk_run(failure.run)
    assert build_report(file.parent).render_html()


@pytest.mark.integration
def test_a_signature_that_only_another_version_gives_is_not_found_and_that_version_is_named(splitbrain, failure):
    artefact = json.loads((failure.run / "artefact.json").read_text())
    artefact["failure"] = {"checker": "linearizable", "rule": "a rule that is gone"}
    Path("artefact.json").write_text(json.dumps(artefact | {"version": "0.0.7"}))
    code, out, _ = splitbrain("shrink", "artefact.json", "--budget", 1, "--json")
    assert code == 2
    assert any("0.0.7" in note for note in json.loads(out)["notes"])
