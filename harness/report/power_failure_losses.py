"""What each node lost in a power failure: read from the evidence of a disk fault, and put into words.

The evidence is untrusted, and the system under test chose the file names in it. Everything returned here is bounded,
but it is plain text that the caller must escape.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from msgspec import Struct

from splitbrain.harness.escape import short
from splitbrain.harness.nemesis.fault_impact_rows import FaultRow
from splitbrain.harness.stored_runs.saved_run import convert_or_none
from splitbrain.harness.untrusted_files import Count

_MAX_NODES = 200
_MAX_NAME_LENGTH = 160


class LostItem(NamedTuple):
    """A file or a directory operation, and what became of it."""

    name: str
    outcome: str


class Loss(Struct, frozen=True):
    """What one node had not synced.

    `files` has the lost bytes by path, and `names` the directory operations that were undone. The `more_` fields count
    those that are not listed.
    """

    bytes: Count
    files: Mapping[str, Count] = {}
    more_files: Count = 0
    names: Sequence[str] = ()
    more_names: Count = 0

    def summarize(self) -> str:
        """Return the totals, such as `8,192 bytes in 2 files and 1 directory operation`, or `nothing`."""
        files, names = len(self.files) + self.more_files, len(self.names) + self.more_names
        parts = [f"{_count(self.bytes, 'byte')} in {_count(files, 'file')}"] if self.bytes or files else []
        parts += [_count(names, "directory operation")] if names else []
        return " and ".join(parts) or "nothing"

    def list_items(self, limit: int) -> list[LostItem]:
        """Return at most `limit` files, greatest loss first, and as many directory operations. The rest are counted."""
        files = sorted(self.files.items(), key=lambda file: -file[1])[:limit]
        items = [LostItem(short(path, _MAX_NAME_LENGTH), f"{_count(size, 'byte')} lost") for path, size in files]
        if more_files := len(self.files) - len(files) + self.more_files:
            more_bytes = max(0, self.bytes - sum(size for _, size in files))
            items.append(LostItem(f"({_count(more_files, 'more file')})", f"{_count(more_bytes, 'byte')} lost"))
        names = self.names[:limit]
        items += [LostItem(short(name, _MAX_NAME_LENGTH), "undone") for name in names]
        if more_names := len(self.names) - len(names) + self.more_names:
            items.append(LostItem(f"({_count(more_names, 'more directory operation')})", "undone"))
        return items


def read_losses(fault: FaultRow) -> dict[str, Loss]:
    """Return the loss of each node whose record is well-formed; none if the fault is not a power failure."""
    records = (fault.evidence or {}).get("lost")
    if fault.fault != "disk" or not isinstance(records, Mapping):
        return {}
    return {
        short(node, _MAX_NAME_LENGTH): loss
        for node, record in islice(records.items(), _MAX_NODES)
        if (loss := convert_or_none(record, Loss)) is not None
    }


def _count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}"
