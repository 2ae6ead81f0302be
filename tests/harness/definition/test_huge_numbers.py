"""A number that is too large for a float is bad input like any other."""

import pytest
from msgspec.structs import replace

from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.errors import UsageError
from splitbrain.harness.testing.keywords import define_case


@pytest.mark.parametrize("field", ["writers", "seed"])
def test_a_huge_integer_is_refused(field):
    with pytest.raises(UsageError, match=field):
        validate_test(replace(define_case(env="sim", seed=1), **{field: 10**400}))
