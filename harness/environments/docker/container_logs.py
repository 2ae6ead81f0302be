"""Read what a container has printed. Each function is a blocking call of the Docker SDK."""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from splitbrain.harness.agent.measurement_types import MAX_LAST_LINES
from splitbrain.harness.agent.node_supervisor import MAX_LOG_BYTES, shorten_log

if TYPE_CHECKING:
    from docker import DockerClient


def _read_logs(client: DockerClient, names: Sequence[str], **options: Any) -> Iterable[bytes]:  # noqa: ANN401
    """Return what the containers have printed, in order of time. `options` are those of the SDK's `logs`."""
    if len(names) == 1:
        chunks: Iterable[bytes] = client.api.logs(names[0], stream=True, follow=False, **options)
        return chunks
    logs = [client.api.logs(name, stream=True, follow=False, timestamps=True, **options) for name in names]
    return (message.partition(b" ")[2] for message in heapq.merge(*logs))  # each begins with its timestamp


def save_log(
    client: DockerClient, names: Sequence[str], target: Path, since: float, kept_patterns: Sequence[str]
) -> None:
    """Write what the containers have printed since that Unix time to a file. A long log is shortened."""
    target.write_bytes(b"")
    with target.open("ab", buffering=0) as file:
        for chunk in _read_logs(client, names, since=since):
            file.write(chunk)
            if file.tell() > MAX_LOG_BYTES:
                shorten_log(target, kept_patterns)


def count_log_bytes(client: DockerClient, names: Sequence[str], since: float) -> int:
    """Return how much the containers have printed since that Unix time."""
    return sum(map(len, _read_logs(client, names, since=since)))


def last_log_lines(client: DockerClient, names: Sequence[str], count: int) -> list[str]:
    """Return up to `count` of the last non-empty lines that the containers printed."""
    lines = b"".join(_read_logs(client, names, tail=max(count, MAX_LAST_LINES))).decode(errors="replace").split("\n")
    return [line.strip() for line in lines if line.strip()][-count:]
