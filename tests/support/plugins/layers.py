"""Skip a test where this machine cannot run the disk or the clock layer."""

from __future__ import annotations

import os
import platform

import pytest


def require_layers(*layers: str) -> None:
    """Look only at the machine, so that a broken probe in the product fails tests instead of skipping them."""
    if "disk" in layers and not os.access("/dev/fuse", os.R_OK | os.W_OK):
        pytest.skip("/dev/fuse is missing, or closed to this user")
    if "clock" in layers and platform.machine() != "x86_64":
        pytest.skip("the clock layer needs x86-64")
