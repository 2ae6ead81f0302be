"""The samples of each node's status that a run on real nodes keeps in `status.jsonl`."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Literal

import msgspec

from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord, Count, Integer, Word
from splitbrain.harness.store import STATUS_LOG


class StatusSample(msgspec.Struct, frozen=True):
    """The state of a node from `time` on, in nanoseconds on the history's clock, until its next sample.

    A node is `silent` if its process runs but it gives no status. By `time`, it had printed `log_bytes`.
    """

    time: Count
    node: Word
    state: Literal["up", "silent", "paused", "down"]
    leads: bool = False
    term: Integer = 0
    log_bytes: Count = 0


def read_samples(run: Path) -> list[StatusSample]:
    """Return a run's samples in the order of time, without damaged lines; [] if it has no readable file."""
    try:
        lines = untrusted.read(run / STATUS_LOG).splitlines()
    except BadRecord:
        return []
    samples = []
    decoder = msgspec.json.Decoder(StatusSample)
    for line in lines:
        with suppress(BadRecord):
            samples.append(untrusted.decode_with(run / STATUS_LOG, line, decoder))
    return sorted(samples, key=lambda sample: sample.time)
