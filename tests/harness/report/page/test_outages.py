"""A page says that the cluster did not recover only if it did not."""

import pytest

from splitbrain.harness.checks.liveness import Stall, lasting_fault_violation, stall_violation, unserved_violation
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.store import save


@pytest.mark.parametrize(
    ("violation", "has_recovered"),
    [
        (stall_violation(Stall("update", 10**9, 7 * 10**9, 50, "timeout", is_silent=True), 5), True),
        (lasting_fault_violation([1], 5, ["kill"]), True),
        (unserved_violation([1], 5, "fault was healed"), False),
    ],
)
def test_an_outage_during_the_run_is_no_failure_to_recover(tmp_path, violation, has_recovered):
    check = {"verdict": "invalid", "reason": violation.sentence, "violation": violation}
    save(tmp_path / "results.json", {"verdict": "invalid", "reason": violation.sentence, "checks": {"recovery": check}})
    save(tmp_path / "test.json", {})
    content = build_report(tmp_path).content
    assert ("did not recover" in content.heading) != has_recovered
    assert ("after the last fault" in content.evidence) != has_recovered
