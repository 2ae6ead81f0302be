"""Save and search the output that the engine has kept of containers. Each function is a blocking call of the SDK."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness.agent.log_search.stream import CHUNK_BYTES, LogSearch, SearchedLog, Stream
from splitbrain.harness.agent.processes.supervisor import shorten_log
from splitbrain.harness.environments.docker.containers import read_logs

if TYPE_CHECKING:
    from docker import DockerClient

READ_LIMIT_S = 120.0


def save_log(
    client: DockerClient, names: Sequence[str], target: Path, since: float, patterns: Sequence[str] = ()
) -> SearchedLog:
    """Write what the containers have printed since that Unix time to a file, and search it. A long log is shortened."""
    search = LogSearch(patterns)
    stream = Stream()
    deadline_s = time.monotonic() + READ_LIMIT_S
    target.write_bytes(b"")
    with target.open("ab", buffering=0) as file:
        for chunk in _join_messages(read_logs(client, names, since=since)):
            search.add_chunk(stream, chunk)
            file.write(chunk)
            shorten_log(target)
            if time.monotonic() > deadline_s:
                search.omit(f"the engine did not deliver all of it within {READ_LIMIT_S:g} s")
                return search.report([])
    return search.report([stream])


def _join_messages(messages: Iterable[bytes]) -> Iterator[bytes]:
    """Yield large chunks. The engine sends each line as a message of its own."""
    chunk = bytearray()
    for message in messages:
        chunk += message
        if len(chunk) >= CHUNK_BYTES:
            yield bytes(chunk)
            chunk.clear()
    yield bytes(chunk)


def read_first_message(client: DockerClient, name: str, since: float) -> bytes:
    """Return the oldest message since that Unix time, with its time. It changes if the engine discards old output."""
    return next(iter(read_logs(client, [name], since=since, timestamps=True)), b"")
