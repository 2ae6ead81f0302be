"""Tuned nodes reach in seconds what otherwise takes much load or bad luck."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from splitbrain import simulate
from splitbrain.checkers.result import Verdict
from splitbrain.harness.systems.builtin.raft import Raft
from splitbrain.raft_impl.service import Service
from splitbrain.raft_impl.sessions import Sessions


@pytest.fixture
def reached(monkeypatch):
    """How often a session turned a command away, by its error, and how often a confirmed read had to wait."""
    counts = Counter()
    recall, has_applied = Sessions.recall, Service._has_applied

    def counting_recall(sessions, session, sequence):
        outcome = recall(sessions, session, sequence)
        counts[outcome.error if outcome is not None else None] += 1
        return outcome

    def counting_has_applied(service, read):
        counts["read waits"] += not has_applied(service, read)
        return has_applied(service, read)

    monkeypatch.setattr(Sessions, "recall", counting_recall)
    monkeypatch.setattr(Service, "_has_applied", counting_has_applied)
    return counts


@pytest.mark.slow
def test_few_sessions_and_slow_application_reach_what_no_default_does(reached):
    """A command comes late because TCP sent it again, when its client has repeated it and gone on. A seed or two do."""
    for seed in range(4, 24):
        run = simulate(
            seed=seed,
            nodes=3,
            tuning="max-sessions=3,apply-per-tick=1",
            nemesis="partition,packets:delay=5ms:all",
            interval=2,
            time_limit=10,
            rate=200,
        )
        assert run.verdict is Verdict.VALID
        if min(reached[kind] for kind in ("session_expired", "stale_sequence", "read waits")) > 0:
            return
    raise AssertionError(reached)


def test_the_settings_that_are_listed_exist():
    given = ",".join(f"{name}={default}" for name, (default, *_) in Raft.settings.items())
    assert Raft.parse_tuning(given).keys() == {name.replace("-", "_") for name in Raft.settings}
    assert Raft.settings["reads"] == ("quorum", "lease", "local")


@pytest.mark.integration
def test_random_settings_are_those_of_the_seed_and_every_kind_is_drawn():
    drawn = [Raft.draw_tuning(Random(seed), clients=10) for seed in range(200)]
    assert drawn == [Raft.draw_tuning(Random(seed), clients=10) for seed in range(200)]
    assert {name for settings in drawn for name in settings} == {
        "snapshot_entries",
        "segment_bytes",
        "chunk_bytes",
        "apply_per_tick",
        "max_sessions",
    }
    assert all("snapshot_entries" in settings for settings in drawn)
    assert drawn[3] == {"snapshot_entries": 100, "segment_bytes": 50_000, "chunk_bytes": 100}, "as for stored runs"
    assert simulate(seed=1, tuning="random", nemesis="none", time_limit=1).verdict is Verdict.VALID
