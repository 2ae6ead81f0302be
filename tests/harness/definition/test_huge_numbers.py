"""A number that is too large for a float is bad input like any other."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.testing.keywords import define_case


def test_a_huge_seed_is_refused():
    with pytest.raises(UsageError, match="seed"):
        validate_test(replace(define_case(env="sim", seed=1), seed=10**400))
