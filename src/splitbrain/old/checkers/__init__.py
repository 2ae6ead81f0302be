"""The package `checkers` of version 0.1.0: see `splitbrain.old_names`."""

import sys

from splitbrain.old_names import forward_old_package

forward_old_package(sys.modules[__name__])
