"""The public alias of `splitbrain.harness.generator`."""

import sys

from splitbrain.harness import generator
from splitbrain.harness.generator import *  # noqa: F403 - for type checkers

sys.modules[__name__] = generator
