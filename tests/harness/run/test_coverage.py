"""A run warns of what it did not exercise, unless it was not meant to."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.exercised import PointRow
from splitbrain.harness.checks.judge import Results
from splitbrain.harness.checks.observations import RunObservations
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.run.untested import add_coverage
from splitbrain.harness.systems.base import System

RESULTS = Results(Verdict.VALID, "", {}, {}, [], {}, leader_changes=4, seed=1, version="", command="")


def cover(nemesis="kill", nodes=3, failovers=0, has_leader=True, has_failover=True, failure=None, **fields):
    system = type("Adapter", (System,), {"has_leader": has_leader, "has_failover": has_failover})()
    leadership = Leadership()
    leadership.failovers = failovers
    test = define(Options(env="sim", nemesis=nemesis, nodes=nodes), seed=1)
    observations = RunObservations(leadership=leadership, failure=failure)
    return add_coverage(replace(RESULTS, **fields), test, system, observations)


@pytest.mark.parametrize("profile", [UNSET, "elections", "mix"])
def test_elections_without_another_leader_get_a_warning_and_keep_the_verdict(profile):
    results = cover(profile=profile)
    assert (results.verdict, results.failovers, list(results.warnings)) == (Verdict.VALID, 0, ["leader"])


@pytest.mark.parametrize(
    "case",
    [
        *({"failovers": 1}, {"nemesis": "none"}, {"nodes": 2}, {"profile": "power"}),
        *({"has_leader": False}, {"has_failover": False}, {"failure": "a machine was lost"}),
    ],
    ids=str,
)
def test_no_warning_about_the_leader(case):
    assert not cover(**case).warnings


@pytest.mark.parametrize(
    ("point", "warnings"),
    [("after rename a -> b (sync)", []), ("after unlink a", []), ("before sync rename (write)", ["files"])],
)
def test_the_disk_layer_must_have_seen_a_rename_or_a_deletion(point, warnings):
    assert list(cover(failovers=1, points=[PointRow(point, 1)]).warnings) == warnings
