"""Watch the nodes of a run: for problems that the system did not cause, and for samples of their status.

Stray processes, external kills and failures of the fault layers must not be blamed on the system under test, nor let a
run pass. The samples go to `status.jsonl` for the report, and no verdict depends on them.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from splitbrain.harness.checks.exit_policy import find_unexplained_exits
from splitbrain.harness.cluster.base import MUST_STAY_IN_FOREGROUND, Cluster
from splitbrain.harness.cluster.exits import quote_exit
from splitbrain.harness.environments.base import Environment, Node
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.runtime import find_own_location
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import STATUS_LOG
from splitbrain.harness.stored_runs.samples import StatusSample

_POLL_S = 1.0

_PERIOD_S = 0.5


async def watch_ports(environment: Environment) -> None:
    """Poll forever, and raise `EnvironmentFailure` if a process listens on a node's port after its command exited.

    Faults would not reach that process, and it may not be the node at all. It must be seen in two consecutive polls.
    """
    suspected: set[Node] = set()
    while True:
        serving = await environment.on_all(environment.nodes, environment.orphaned_listeners)
        for node in [node for node, listeners in serving.items() if listeners and node in suspected]:
            raise EnvironmentFailure(
                await _describe_stray_listener(environment, node, ", ".join(map(str, serving[node])))
            )
        suspected = {node for node, listeners in serving.items() if listeners}
        await environment.sleep(_POLL_S)


async def watch_layers(environment: Environment) -> None:
    """Poll forever, and raise `EnvironmentFailure` once the disk or clock layer has failed. Going on is pointless."""
    while (failure := await environment.find_layer_failure()) is None:
        await environment.sleep(_POLL_S)
    raise EnvironmentFailure(failure)


async def _describe_stray_listener(environment: Environment, node: Node, listeners: str) -> str:
    """Return the error message for a port that is still in use after the node's command has exited."""
    *_, last = await environment.unexpected_exits(node)
    port = find_own_location(environment, node).port
    if last.code == 0:
        return (
            f"the command of {node} has ended, but {listeners} is still serving port {port}: {MUST_STAY_IN_FOREGROUND}"
        )
    last_line = short(await quote_exit(environment, node) or "nothing", 500)
    outcome = f"was ended by {last.signal}" if last.signal else f"ended with exit code {last.code}"
    return f"{node} {outcome}, and last printed: {last_line}; port {port} is taken by {listeners}"


async def describe_external_kills(cluster: Cluster) -> str | None:
    """Describe the nodes that were killed by a signal from outside the harness. Return None if there are none."""
    await cluster.exits.poll()
    foreign = [node_exit for node_exit in cluster.exits.seen if node_exit.ending.is_foreign]
    signals = {kill.node: kill.ending.signal for kill in find_unexplained_exits(foreign, cluster.ledger.excuses)}
    if not signals:
        return None
    description = ", ".join(f"{node} was ended by {name}" for node, name in signals.items())
    causes = ["perhaps the machine ran out of memory"] if "SIGKILL" in signals.values() else []
    hint = "; ".join([*causes, "a custom fault should use node.stop() or node.kill(), or set `may_crash`"])
    return f"{description}, which splitbrain did not send: {hint}"


def start_recording(cluster: Cluster, run: Path) -> None:
    """Sample each node until teardown, and append the samples that differ from the node's previous one."""

    async def record(node: Node) -> None:
        previous: StatusSample | None = None
        while True:
            with suppress(EnvironmentFailure, OSError):  # the run reports a lost machine or a full disk itself
                sample = await _take_sample(cluster, node, is_reachable=node not in cluster.list_unreachable())
                if previous is None or replace(previous, time=sample.time) != sample:
                    _append(run / STATUS_LOG, sample)
                    previous = sample
            await cluster.environment.sleep(_PERIOD_S)

    for node in cluster.environment.nodes:
        cluster.environment.spawn(record(node))


async def _take_sample(cluster: Cluster, node: Node, is_reachable: bool) -> StatusSample:
    process = await cluster.environment.sample_process(node)
    sample = StatusSample(cluster.environment.now_ns(), node, "down", log_bytes=process.log_bytes)
    if not process.is_running:
        return sample
    if process.is_paused:
        return replace(sample, state="paused")
    status = (await cluster.statuses([node])).get(node) if is_reachable else None
    if status is None:
        return replace(sample, state="silent")
    # An adapter may give any value for a term, such as None.
    return replace(sample, state="up", leads=status.leads, term=status.term if isinstance(status.term, int) else 0)


def _append(path: Path, sample: StatusSample) -> None:
    with path.open("ab") as file:
        file.write(msgspec.json.encode(sample) + b"\n")
