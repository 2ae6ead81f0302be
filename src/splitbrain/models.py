"""The public alias of `splitbrain.checkers.models`."""

import sys

from splitbrain.checkers import models
from splitbrain.checkers.models import *  # noqa: F403 - for type checkers

sys.modules[__name__] = models
