"""Whether this machine can simulate Python programs. Importing this module works on any platform."""

from __future__ import annotations

import os
import re
import sys
from importlib.util import find_spec
from typing import Final

from splitbrain.harness.environments.sim.programs.virtual_kernel.protocol import SUPPORTED_VERSIONS
from splitbrain.harness.errors import missing_package, needs_linux
from splitbrain.harness.nodes.capabilities import Capability

CAPABILITIES: Final = frozenset(Capability) - {
    Capability.MEMORY,
    Capability.CPU_QUOTA,
    Capability.PACKET_REPLAY,
    Capability.LINK,
}

_MIN_LINUX: Final = (5, 14)
"""From this version on, a seccomp listener can answer a call with a descriptor."""


def why_unavailable() -> str | None:
    """Return in one line why programs cannot be simulated here, or None if they can."""
    if reason := why_unsupported():
        return reason
    return None if find_spec("greenlet") else missing_package(ImportError(name="greenlet"))


def why_unsupported() -> str | None:
    """Return why this platform or this Python cannot simulate programs, whatever is installed; else None."""
    if reason := needs_linux():
        return f"simulating a program {reason}"
    system = os.uname()
    if system.machine != "x86_64":
        return f"simulating a program needs x86-64, and this machine is {system.machine}"
    if tuple(map(int, re.findall(r"\d+", system.release)[:2])) < _MIN_LINUX:
        return f"simulating a program needs Linux {_format(_MIN_LINUX)} or later, and this is {system.release}"
    return describe_unsupported_python(sys.implementation.name, sys.version_info[:2])


def describe_unsupported_python(implementation: str, version: tuple[int, ...]) -> str | None:
    """Return why programs cannot be simulated on this Python, or None if they can."""
    if implementation == "cpython" and version in SUPPORTED_VERSIONS:
        return None
    supported = f"CPython {_format(SUPPORTED_VERSIONS[0])} to {_format(SUPPORTED_VERSIONS[-1])}"
    name = "Python" if implementation == "cpython" else implementation
    return f"simulating a program needs {supported}, and not {name} {_format(version)}"


def _format(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))
