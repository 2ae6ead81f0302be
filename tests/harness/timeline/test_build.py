"""A timeline gives the delay that a triggered fault had in its own run, not the one that its schedule recorded."""

from __future__ import annotations

import json

import pytest

from splitbrain.harness.stored_runs.run import load_results
from splitbrain.harness.testing.keywords import define_case
from splitbrain.harness.testing.run import run_case
from splitbrain.harness.timeline.faults import build_fault_entries


def describe_repeated_fault(store, **injection):
    """Return the timeline's text for a fault at a fixed time, and the milliseconds since its node booted."""
    resolved = {"nodes": ["n1"], "after_ms": 0.04, **injection}
    asked = {"kind": injection["kind"], "record": injection["record"]}
    window = {"fault": "events", "begin_ns": 54_000_000, "end_ns": 200_000_000, "asked": asked, "resolved": resolved}
    run = run_case(define_case(seed=1, nodes=3, time_limit=0.3, rate=10, schedule=[window]), store).directory
    (entry, _), _ = build_fault_entries(run, load_results(run))
    boot = json.loads((run / "n1" / "trace.jsonl").read_text().partition("\n")[0])
    return entry.text, entry.time_s * 1e3 - boot["time_ns"] / 1e6


@pytest.mark.parametrize(
    ("injection", "expected"),
    [
        ({"kind": "kill", "record": "boot"}, "n1 killed, {:.2f} ms after boot"),
        ({"kind": "kill", "record": "truncate"}, "n1 killed"),
        (
            {"kind": "power", "record": "boot", "step": 2},
            "n1 loses power before step 2 of syncing or in 60 ms, armed {:.2f} ms after boot",
        ),
    ],
)
def test_the_delay_is_measured_in_the_trace(tmp_path, injection, expected):
    text, delay_ms = describe_repeated_fault(tmp_path, **injection)
    assert delay_ms > 54
    assert text == f"events: {expected.format(delay_ms)}"
