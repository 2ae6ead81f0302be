"""The public alias of `splitbrain.harness.testing.strategies`."""

import sys

from splitbrain.harness.testing import strategies
from splitbrain.harness.testing.strategies import *  # noqa: F403 - for type checkers

sys.modules[__name__] = strategies
