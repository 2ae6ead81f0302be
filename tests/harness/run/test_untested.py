"""A run warns of what it did not exercise, unless it was not meant to."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.checks.exercised import PointRow
from splitbrain.harness.checks.judge import judge
from splitbrain.harness.cluster.leadership import Leadership
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.gaps import derive_warnings
from splitbrain.harness.run.untested import list_run_gaps
from splitbrain.harness.systems.base import System
from support.samples.observations import examined


def list_warnings(nemesis="kill", nodes=3, failovers=0, has_leader=True, has_failover=True, failure=None, **fields):
    system = type("Adapter", (System,), {"has_leader": has_leader, "has_failover": has_failover})()
    leadership = Leadership()
    leadership.failovers = failovers
    test = define(Options(env="sim", nemesis=nemesis, nodes=nodes), seed=1)
    cluster = replace(judge(test, examined(leadership=leadership, failure=failure), []), **fields)
    return list(derive_warnings(list_run_gaps(test, system, [cluster])))


@pytest.mark.parametrize("profile", [None, "elections", "mix"])
def test_elections_without_another_leader_get_a_warning(profile):
    assert list_warnings(profile=profile) == ["leader"]


@pytest.mark.parametrize(
    "case",
    [
        *({"failovers": 1}, {"nemesis": "none"}, {"nodes": 2}, {"profile": "power"}),
        *({"has_leader": False}, {"has_failover": False}, {"failure": "a machine was lost"}),
    ],
    ids=str,
)
def test_no_warning_about_the_leader(case):
    assert not list_warnings(**case)


@pytest.mark.parametrize(
    ("point", "warnings"),
    [("after rename a -> b (sync)", []), ("after unlink a", []), ("before sync rename (write)", ["files"])],
)
def test_the_disk_layer_must_have_seen_a_rename_or_a_deletion(point, warnings):
    assert list_warnings(failovers=1, points=[PointRow(point, 1)]) == warnings
