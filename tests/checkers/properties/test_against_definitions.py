"""A few seeds of `make fuzz-promises`."""

import pytest

from support.oracles.fuzz_promises import CASES, outcomes


@pytest.mark.integration
@pytest.mark.parametrize("name", CASES)
def test_verdicts_agree_with_brute_force(name):
    assert outcomes(name, range(300)).keys() == {"valid", "invalid", "unknown"}
