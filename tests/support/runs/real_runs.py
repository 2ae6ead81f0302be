"""Assertions about runs on real nodes that do not depend on how fast the machine is."""

from __future__ import annotations

import msgspec

from splitbrain.checkers.result import Verdict
from splitbrain.harness.checks.results import Results


def assert_correct_under_faults(results_json: str) -> None:
    """Assert that the system passed every check, and that every fault that was injected has evidence.

    With several kinds of fault, the verdict may still be `unknown`: a fault can fall into the outage that another one
    caused, and then it does not count.
    """
    results = msgspec.json.decode(results_json, type=Results)
    not_valid = {name: check.reason for name, check in results.checks.items() if check.verdict is not Verdict.VALID}
    assert not_valid.keys() <= {"nemesis"}, not_valid
    assert [fault for fault in results.faults if not fault.proved] == []
    assert any(not fault.unanswered for fault in results.faults), "no fault hit a cluster that was serving clients"
