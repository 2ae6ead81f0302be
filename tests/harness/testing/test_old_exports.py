"""Tests that the first version exported mean what they meant, whatever a suite does with warnings."""

import pytest

pytest_plugins = ["pytester"]

HEAD = '"""linearizable: register-sim-Q1, seed 7, kept by splitbrain 0.1.0+ge3ee581."""\n'
OLD_IMPORT = "from checkers import Operation\n\ndef test_it():\n    assert Operation\n"
MARKED = """
import pytest

@pytest.mark.splitbrain(env="sim", nodes=3, workload="register", nemesis="none", time_limit=1, seeds=[1])
def test_it(splitbrain_run):
    assert any(operation.f == "cas" for operation in splitbrain_run.history.operations) is {}
"""


@pytest.mark.slow
@pytest.mark.parametrize("processes", ["0", "1"])
def test_old_names_are_listed_and_fail_only_what_a_user_wrote(pytester, session, processes):
    pytester.makepyfile(test_exported=HEAD + OLD_IMPORT, test_written=OLD_IMPORT)
    result = session("-W", "error::DeprecationWarning", "--continue-on-collection-errors", "-n", processes)
    result.assert_outcomes(passed=1, errors=1)
    assert result.stdout.str().count("test_exported.py: DeprecationWarning: checkers.Operation is now") == 1


@pytest.mark.slow
def test_an_exported_register_workload_still_has_compare_and_set(pytester, session):
    pytester.makepyfile(test_exported=HEAD + MARKED.format(True), test_written=MARKED.format(False))
    session().assert_outcomes(passed=2)
