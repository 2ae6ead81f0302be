"""Let a process look up the environment variables of the harness, without loading them.

They differ from one shell to the next. Loading them would move every later object in memory, and with it change the
order of sets whose elements are hashed by address. So they stay in a file, and listing `os.environ` omits them.
"""

from __future__ import annotations

import mmap
import os
from collections.abc import Iterator

from . import channel as channel
from .protocol import ENVIRON_FD


class _Variables(dict[bytes, bytes]):
    """The storage behind `os.environ`. The file has a null byte before and after each `NAME=value`."""

    def __init__(self, variables: dict[bytes, bytes]) -> None:
        super().__init__(variables)
        self._deleted: set[bytes] = set()

    def __missing__(self, name: bytes) -> bytes:
        with mmap.mmap(ENVIRON_FD, 0, prot=mmap.PROT_READ) as inherited:
            start = inherited.find(b"\0" + name + b"=")
            if start < 0 or name in self._deleted:
                raise KeyError(name)
            channel.require_node()
            return inherited[start + len(name) + 2 : inherited.find(b"\0", start + 1)]

    def __delitem__(self, name: bytes) -> None:
        self[name] = self[name]
        super().__delitem__(name)
        self._deleted.add(name)

    def __iter__(self) -> Iterator[bytes]:
        channel.require_node()
        return super().__iter__()


def install() -> None:
    vars(os.environ)["_data"] = vars(os.environb)["_data"] = _Variables(vars(os.environ)["_data"])
