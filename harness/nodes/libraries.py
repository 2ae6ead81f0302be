"""The optional libraries whose other versions would give wrong results, and not just an error.

pyproject.toml has the same limits. They bind only users who install the extra, and a machine may have its own version.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from typing import NamedTuple

from splitbrain.harness.errors import UsageError


class Versions(NamedTuple):
    """The oldest version that works, and the newest that was tested if a later version may not work."""

    oldest: str
    newest: str | None = None

    def __str__(self) -> str:
        if self.oldest == self.newest:
            return f"=={self.oldest}"
        return f">={self.oldest},<={self.newest}" if self.newest else f">={self.oldest}"

    def allows(self, candidate: str) -> bool:
        return _parse(self.oldest) <= _parse(candidate) <= _parse(self.newest or candidate)


class Unsupported(NamedTuple):
    problem: str
    remedy: str


SUPPORTED = {
    "docker": Versions("7.2"),  # 7.1 ignores Docker's contexts, and would use another engine than Compose
    "e2b-dockerfile-utils": Versions("0.1.2", "0.1.2"),  # if it misreads a Dockerfile, an old image is tested
    "nats-py": Versions("2.7", "2.17.0"),  # the adapter sets a private attribute
}


@cache
def find_mismatch(package: str) -> Unsupported | None:
    """Return what is wrong with the installed version of a package; None if it is supported, or is not installed."""
    try:
        installed = version(package)
    except PackageNotFoundError:
        return None
    versions = SUPPORTED.get(package)
    if versions is None or versions.allows(installed):
        return None
    problem = f"the Python package {package} {installed} is not supported"
    return Unsupported(problem, f"pip install '{package}{versions}'")


def require_supported(package: str) -> None:
    """Raise `UsageError` if the installed version of a package cannot be used."""
    if mismatch := find_mismatch(package):
        raise UsageError(f"{mismatch.problem}: {mismatch.remedy}")


def _parse(text: str) -> list[int]:
    """Return the first three numbers of a version, such as [7, 2, 0] for `7.2`."""
    numbers = [int(number) for number in re.findall(r"\d+", text)]
    return [*numbers, 0, 0][:3]
