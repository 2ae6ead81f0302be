"""Find the versions of the libraries that simulated programs use, from the files that they have opened."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final

_PACKAGE: Final = r"(.*/(?:site|dist)-packages)/(?:__pycache__/)?(\w+)"


def find_library_versions(paths: Iterable[str]) -> dict[str, str]:
    """Return the versions of the installed distributions that these files belong to, by name."""
    packages = {match.groups() for path in paths if (match := re.match(_PACKAGE, path))}
    versions = [_map_distributions(directory, os.stat(directory).st_mtime_ns).get(name) for directory, name in packages]
    return dict(sorted(filter(None, versions)))


@lru_cache(maxsize=8)
def _map_distributions(directory: str, modified_ns: int) -> Mapping[str, tuple[str, str]]:
    """Return the name and version of the distribution that provides each top-level module of a directory."""
    distributions = {}
    for record in sorted(Path(directory).glob("*.dist-info/RECORD")):
        name, _, version = record.parent.name.removesuffix(".dist-info").partition("-")
        for module in set(re.findall(r"(?m)^(\w+)(?:/|\.py,|\.[\w.-]*so,)", record.read_text(errors="replace"))):
            distributions[module] = name.lower().replace("_", "-"), version
    return distributions
