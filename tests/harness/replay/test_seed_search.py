"""The search for a failing seed ends at the failure, at the last seed, or at its time limit."""

import signal

import pytest

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.outcome import Check, DescribedViolation
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.replay.search import search_seeds


@pytest.mark.parametrize(
    ("outcomes", "finished", "found"),
    [(["other", "recorded", "other"], 2, 1), (["other", "other"], 2, None), (["other", "late", "recorded"], 1, None)],
)
def test_only_finished_runs_are_kept(tmp_path, outcomes, finished, found):
    def execute(test, directory):
        directory.definition.touch()
        if outcomes[test.seed] == "late":
            signal.raise_signal(signal.SIGALRM)
        checks = {"exits": Check(Verdict.INVALID, "", violation=DescribedViolation(outcomes[test.seed]))}
        return Results(Verdict.INVALID, "", checks, {}, [], {}, None, test.seed, version="", command="")

    handler = signal.getsignal(signal.SIGALRM)
    tests = [define(Options(env="sim"), seed=seed) for seed in range(len(outcomes))]
    search = search_seeds(Signature("exits", "recorded"), tests, execute, tmp_path, 60, print)
    assert search.found is (None if found is None else tests[found])
    assert len(search.runs) == len({path.resolve() for path in tmp_path.rglob("test.json")}) == finished
    assert signal.getsignal(signal.SIGALRM) is handler
