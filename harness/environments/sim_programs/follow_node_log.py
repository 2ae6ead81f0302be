"""Follow what the programs of a host print, and date each line with the virtual time."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable
from pathlib import Path
from typing import Final

from splitbrain.harness.agent.measurement_types import MAX_LAST_LINES
from splitbrain.harness.environments.timestamped_output import MAX_LINE_LENGTH, PrintedLine, decode_line

_MAX_STEP_BYTES: Final = 1 << 20
_MAX_LINES: Final = 100_000


class HostOutput:
    """The file `node.log` of a host. `lines` has the latest ones, and `on_line` is called with each."""

    def __init__(self, path: Path, on_line: Callable[[PrintedLine], None]) -> None:
        self.descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_CREAT, 0o644)
        self.size = 0
        self.lines: deque[PrintedLine] = deque(maxlen=_MAX_LINES)
        self._on_line = on_line
        self._unfinished = b""

    def collect(self, time_ns: int, is_final: bool = False) -> None:
        """Read what was printed since the last call. An unfinished line waits for its end, unless this `is_final`."""
        size = os.fstat(self.descriptor).st_size
        if size == self.size and not (is_final and self._unfinished):
            return
        start = max(self.size if size >= self.size else 0, size - _MAX_STEP_BYTES)
        data = self._unfinished + os.pread(self.descriptor, size - start, start) + b"\n" * is_final
        *complete, unfinished = data.split(b"\n")
        self.size, self._unfinished = size, unfinished[:MAX_LINE_LENGTH]
        for text in map(decode_line, complete):
            if text:
                self.lines.append(line := PrintedLine(time_ns, text))
                self._on_line(line)

    def list_last_lines(self) -> tuple[str, ...]:
        return tuple(self.lines[index].text.strip() for index in range(-min(len(self.lines), MAX_LAST_LINES), 0))

    def close(self) -> None:
        os.close(self.descriptor)
