"""Each effect of the packet queue on real packets, between two addresses of the private namespace, and between two
containers that have no capability but NET_ADMIN.

The queue's decisions are seeded. With any other seed, a correct fraction would be measured more than a tenth off less
than once in a million runs (binomial, normal approximation: n >= 2400 (1 - p) / p).

A busy machine adds any amount to a delay, but never takes from it. So delays have only lower bounds here; their
upper bounds and distribution are tested without a clock in test_shaping.py.
"""

from __future__ import annotations

import asyncio
import io
import json
import os
import secrets
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest

from splitbrain.harness.environments.docker import resources
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import archive_context, ensure_node_image
from support import ROOT, SUPPORT
from support.machines.leftovers import engine_client

if TYPE_CHECKING:
    from docker import DockerClient

AGENT = ROOT / "harness" / "agent"
DEADLINE_S = 60
OVERFLOWN = 0.01
"""The share of datagrams that a busy machine may lose by itself."""
HEADERS_BYTES = 28
"""The headers of IP and UDP."""


@dataclass(frozen=True, slots=True)
class Observation:
    """What the probe measured in one phase."""

    round_trips_ms: Sequence[float]
    sent: int
    arrivals: Sequence[tuple[int, float, float]]
    """In order of arrival: number, milliseconds since it was sent, and since the first one was sent."""

    @property
    def numbers(self) -> list[int]:
        return [int(number) for number, *_ in self.arrivals]

    @property
    def lost(self) -> float:
        """Return the fraction of datagrams that never arrived."""
        return 1 - len(set(self.numbers)) / self.sent

    @property
    def duplicated(self) -> float:
        """Return the fraction of received datagrams that arrived twice."""
        return len(self.numbers) / len(set(self.numbers)) - 1

    @property
    def overtaking(self) -> float:
        """Return the fraction of received datagrams that overtook an earlier one."""
        place = {number: place for place, number in enumerate(self.numbers)}
        latest, count = -1, 0
        for number in sorted(place):
            count += place[number] < latest
            latest = max(latest, place[number])
        return count / len(place)

    @property
    def delays_ms(self) -> list[float]:
        return [delay for _, delay, _ in self.arrivals]

    def assert_undisturbed(self) -> None:
        assert self.lost < OVERFLOWN
        assert self.numbers == sorted(set(self.numbers)), "in order, and once each"


@dataclass(frozen=True, slots=True)
class Measurement:
    """What one connection and one datagram socket experienced before, during and after a fault."""

    during: Observation
    killed: Observation | None
    counters: dict[str, int]

    @property
    def lost_in_queue(self) -> float:
        """Return the fraction of datagrams that reached the queue but not the receiver.

        A busy machine may lose others before, when the kernel has more for the queue's owner than it takes.
        """
        return 1 - len(set(self.during.numbers)) / min(self.during.sent, self.counters["received"])

    @classmethod
    def of(cls, result: dict[str, Any]) -> Measurement:
        """Parse the probe's JSON, which must show no effect before and after the fault."""
        for phase in ("before", "after"):
            Observation(**result[phase]).assert_undisturbed()
        assert result["left"] == []
        killed = Observation(**result["killed"]) if "killed" in result else None
        return cls(Observation(**result["during"]), killed, result.get("counters", {}))


Run = Callable[..., Measurement]
"""Let a probe measure a fault: `traffic` with a packet queue, or `loss` with a rule."""


# -- effects


def delay(run: Run) -> None:
    seen = run({"delay_ms": 50, "jitter_ms": 10}, datagrams=3000, spacing_ms=1, round_trips=100)
    for delays_ms in (seen.during.round_trips_ms, seen.during.delays_ms):
        assert min(delays_ms) >= 40
        assert statistics.median(delays_ms) > 45
    assert statistics.quantiles(seen.during.delays_ms, n=20)[-1] > 58
    assert seen.during.overtaking > 0, "delays differ, and no packet waits for another"
    assert seen.lost_in_queue < OVERFLOWN
    assert seen.during.duplicated == 0
    assert seen.counters["delayed"] == seen.counters["received"] >= 3100


def loss(run: Run) -> None:
    seen = run({"loss": 0.2}, datagrams=10_000)
    assert seen.during.lost == pytest.approx(0.2, rel=0.1)
    assert seen.counters["dropped"] == pytest.approx(10_000 - len(seen.during.arrivals), abs=10_000 * OVERFLOWN)


def loss_by_a_rule(run: Run) -> None:
    assert run(None, loss=0.2, datagrams=10_000).during.lost == pytest.approx(0.2, rel=0.1)


def duplicate(run: Run) -> None:
    seen = run({"duplicate": 0.1}, datagrams=22_000)
    assert seen.during.duplicated == pytest.approx(0.1, rel=0.1)
    assert seen.lost_in_queue < OVERFLOWN
    twice = len(seen.during.numbers) - len(set(seen.during.numbers))
    assert seen.counters["duplicated"] == pytest.approx(twice, abs=22_000 * OVERFLOWN)


def reorder(run: Run) -> None:
    seen = run({"delay_ms": 20, "reorder": 0.25}, datagrams=8000)
    assert seen.during.overtaking == pytest.approx(0.25, rel=0.1)
    assert seen.lost_in_queue < OVERFLOWN
    assert seen.during.duplicated == 0
    assert seen.counters["reordered"] == pytest.approx(8000 * seen.during.overtaking, rel=0.1)


def rate(run: Run) -> None:
    seen = run({"rate_kbit": 1000}, datagrams=100, spacing_ms=4, bytes=1000)
    gap_ms = 8 * (1000 + HEADERS_BYTES) / 1000
    assert all(at_ms >= number * gap_ms for number, _, at_ms in seen.during.arrivals)
    assert seen.during.numbers == list(range(100)), "at half the rate, the backlog would overflow"


def everything_at_once(run: Run) -> None:
    everything = {"delay_ms": 20, "jitter_ms": 5, "loss": 0.2, "duplicate": 0.2, "reorder": 0.25, "rate_kbit": 10_000}
    seen = run(everything, datagrams=10_000)
    assert seen.during.lost > 0.18  # a busy machine loses more by itself, since the queue has much to do
    assert seen.during.duplicated > 0.05


def whole_segments(run: Run) -> None:
    """Segments of 64 kB that the sender offloads are delayed as packets, and not damaged."""
    seen = run({"delay_ms": 1, "duplicate": 0.1, "reorder": 0.1}, stream_bytes=4_000_000, datagrams=1)
    assert seen.counters["missed"] == 0
    assert seen.counters["received"] > 4_000_000 / 65536


def death_of_the_owner(run: Run) -> None:
    seen = run({"delay_ms": 50}, datagrams=100, spacing_ms=1, round_trips=10, end="kill")
    assert min(seen.during.round_trips_ms) >= 50
    assert seen.killed is not None
    seen.killed.assert_undisturbed()


EFFECTS = [
    delay,
    loss,
    loss_by_a_rule,
    duplicate,
    reorder,
    rate,
    everything_at_once,
    whole_segments,
    death_of_the_owner,
]


@pytest.mark.rotated
@pytest.mark.local
@pytest.mark.slow
@pytest.mark.parametrize("effect", EFFECTS, ids=lambda effect: effect.__name__)
def test_between_two_addresses_of_the_namespace(effect: Callable[[Run], None]) -> None:
    with local() as run:
        effect(run)


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.rotated
def test_between_two_containers() -> None:
    """Each effect is measured in the namespace; here it matters that a queue and a rule are possible."""
    with two_containers() as run:
        for effect in (delay, loss_by_a_rule, whole_segments, death_of_the_owner):
            effect(run)


# -- places


DEFAULTS = {
    "loss": 0.0,
    "datagrams": 0,
    "spacing_ms": 0.25,
    "bytes": 100,
    "round_trips": 3,
    "stream_bytes": 0,
    "end": "heal",
}


def plan(traffic: dict[str, float] | None, options: Mapping[str, object]) -> str:
    """Return a `packet_probe.Plan` as JSON."""
    return json.dumps({**DEFAULTS, "traffic": traffic, **options})


@contextmanager
def local() -> Iterator[Run]:
    environment = {**os.environ, "PYTHONPATH": str(AGENT.parent)}
    command = [sys.executable, str(SUPPORT / "machines" / "packet_probe.py")]

    def run(traffic: dict[str, float] | None, **options: object) -> Measurement:
        arguments = ["measure", "127.0.1.2", "127.0.1.1", plan(traffic, options)]
        done = subprocess.run([*command, *arguments], env=environment, capture_output=True, timeout=DEADLINE_S)
        assert done.returncode == 0, done.stderr.decode()
        return Measurement.of(json.loads(done.stdout))

    with subprocess.Popen([*command, "echo", "127.0.1.1"], env=environment, stdout=subprocess.PIPE) as peer:
        try:
            assert peer.stdout is not None
            assert peer.stdout.readline() == b"ready\n"
            yield run
        finally:
            peer.kill()


@contextmanager
def two_containers() -> Iterator[Run]:
    name = f"splitbrain-wire-{secrets.token_hex(4)}"
    image = asyncio.run(ensure_node_image(DockerEngine(), print, None))
    wire = ["env", "PYTHONPATH=/opt", "python3", "/opt/packet_probe.py"]
    with engine_client() as client:
        try:
            subnet = resources.create_network(client, name, None, internal=True)
            peer, ours = (start(client, name, image, str(subnet[number])) for number in (2, 3))

            def run(traffic: dict[str, float] | None, **options: object) -> Measurement:
                command = [*wire, "measure", str(subnet[3]), str(subnet[2]), plan(traffic, options)]
                code, (output, errors) = client.containers.get(ours).exec_run(command, demux=True)
                assert code == 0, errors.decode()
                return Measurement.of(json.loads(output))

            echo = client.containers.get(peer).exec_run([*wire, "echo", str(subnet[2])], stream=True).output
            assert next(echo).startswith(b"ready")
            yield run
        finally:
            for container in resources.list_containers(client, name):
                resources.remove_container(client, container)
            for network in resources.list_networks(client, name):
                resources.remove_network(client, network)


def start(client: DockerClient, run: str, image: str, address: str) -> str:
    """Return the name of a new container with the agent and the probe in /opt."""
    name = f"{run}-{address}"
    labels = resources.run_labels(run) | {"splitbrain.test": "1"}
    resources.create_container(client, resources.ContainerSpec(name, "wire", image, run, address, labels))
    files = {str(file.relative_to(AGENT.parent)): file.read_bytes() for file in AGENT.rglob("*.py")}
    client.api.put_archive(
        name,
        "/opt",
        io.BytesIO(
            archive_context({**files, "packet_probe.py": (SUPPORT / "machines" / "packet_probe.py").read_bytes()})
        ),
    )
    return name
