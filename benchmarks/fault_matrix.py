"""Each kind of fault once in each environment that supports it, on a busy cluster: its evidence, and how soon it came.

    python benchmarks/fault_matrix.py [--env sim --env local --env docker] [--repeat 1] [--nodes 5] [--json]
    python benchmarks/fault_matrix.py --env ssh --hosts n1=root@10.0.0.1,... [--identity FILE] [--known-hosts FILE]

A cell has the time from the beginning of the fault until it was proved, and its evidence; "late" if that came only when
the fault ended. The exit code is 1 if a fault was "APPLIED, NOT SEEN", or if it could not be applied or undone. The
last rows are medians. `--json` prints all evidence.
"""

from __future__ import annotations

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random

from msgspec.structs import replace
from rich.console import Console
from rich.progress import track
from rich.table import Table

from splitbrain.harness.cleanup.undo_log import FileUndoLog, NullUndoLog, RunEntry
from splitbrain.harness.clients.base import Definite, Indefinite
from splitbrain.harness.cluster.base import Cluster
from splitbrain.harness.definition.builder import node_names
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.base import Environment
from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nemesis.controller import FaultController
from splitbrain.harness.nemesis.history import Continued, Ended, Skipped
from splitbrain.harness.nemesis.option import parse_nemesis
from splitbrain.harness.nemesis.random_schedule import random_request
from splitbrain.harness.nemesis.selection import RecurringFault, select_possible_faults
from splitbrain.harness.run.environment import create_environment
from splitbrain.harness.systems.builtin.raft import Raft

OPEN_S = 3.0
"""How long a fault stays in force after the first look for evidence."""
HEALTHY_S = 60.0
PAUSE_S = 0.005
TIMEOUT_S = 0.5
WIDTH = 200
SEEN, LATE, NOT_SEEN, FAILED, LACKING = "seen", "late", "APPLIED, NOT SEEN", "failed", "lacking"


@dataclass(frozen=True)
class Measurement:
    """The outcome of one fault. `what` is the evidence, the failure, or what the environment lacks."""

    fault: str
    environment: str
    outcome: str
    what: object
    believed_ms: float | None = None


# -- in one environment ------------------------------------------------------------------------------------------------


def kinds_of(fault: RecurringFault) -> list[tuple[str, RecurringFault]]:
    """Return every kind of a fault under its name, aimed at the leader; for partitions, every shape."""
    name, shapes = fault.fault.name, fault.fault.choices.get("shape", ())
    if shapes:
        return [(f"{name}:{shape}", replace(fault, given={"shape": shape})) for shape in shapes]
    target = {"target": "leader"}
    if fault.kinds == ("",):
        return [(name, replace(fault, given=target))]
    return [(f"{name}:{kind}", replace(fault, given={**target, "kind": kind})) for kind in fault.kinds]


class Bench:
    """A cluster at work, and the faults that are done to it."""

    def __init__(self, environment: Environment, system: Raft, directory: Path) -> None:
        remains = environment.cleanup_record()
        self.ledger = (
            NullUndoLog() if remains is None else FileUndoLog(RunEntry(environment.name, str(directory), remains))
        )
        self.clean = False
        self._environment = environment
        self._system = system
        self._cluster = Cluster(environment, system)
        self._working = True

    async def measure(self, seed: int, repeat: int) -> list[Measurement]:
        """All windows, one after the other."""
        try:
            await self._environment.setup()
            await self._recover()
            for number in range(len(self._environment.nodes)):
                self._environment.spawn(self._work(number))
            return await self._faults(seed, repeat)
        finally:
            self._working = False
            self.clean = await self._environment.teardown()

    async def _faults(self, seed: int, repeat: int) -> list[Measurement]:
        name, random = self._environment.name, Random(seed)
        controller = FaultController(self._cluster, self.ledger, Random(f"{seed}/targets"))
        faults, skipped = select_possible_faults(parse_nemesis("all", 1.0), self._environment.capabilities, name)
        kinds = [kind for fault in faults if not fault.fault.is_triggered for kind in kinds_of(fault)] * repeat
        measured = [Measurement(kind, name, LACKING, reason) for kind, reason in skipped.items()]
        for kind, fault in track(kinds, f"{name:<7}", console=Console(stderr=True)):
            measured.append(await self._fault(controller, kind, fault, random))
        return measured

    async def _fault(
        self, controller: FaultController, kind: str, fault: RecurringFault, random: Random
    ) -> Measurement:
        name = self._environment.name
        try:
            begun = await controller.begin(fault.fault.from_request(random_request(fault, random)))
            await self._environment.sleep(OPEN_S)
            ended = await controller.end(fault.fault.name)
            deadline_ns = self._environment.now_ns() + HEALTHY_S * 1e9
            while isinstance(ended, Continued) and self._environment.now_ns() < deadline_ns:
                ended = await controller.end(fault.fault.name)
            await self._recover()
        except EnvironmentFailure as failure:
            return Measurement(kind, name, FAILED, str(failure))
        if isinstance(begun, Skipped):
            return Measurement(kind, name, FAILED, begun.reason)
        if begun.evidence is not None:
            return Measurement(kind, name, SEEN, begun.evidence, begun.believed_ms)
        assert isinstance(ended, Ended)
        return Measurement(kind, name, LATE if ended.evidence else NOT_SEEN, ended.evidence or begun.description)

    async def _recover(self) -> None:
        if (complaint := await self._cluster.wait_healthy(HEALTHY_S)) is not None:
            raise EnvironmentFailure(f"the cluster is not healthy after {HEALTHY_S:.0f} s: {complaint}")

    async def _work(self, number: int) -> None:
        """Write, as a client of one node, as long as anything is measured: packets and disks are seen by their use."""
        node, value = self._environment.nodes[number], 0
        while self._working:
            client = self._system.open_client(self._environment, node, TIMEOUT_S)
            try:
                await client.open()
                while self._working:
                    value += 1
                    await client.call("write", number, value)
                    await self._environment.sleep(PAUSE_S)
            except (Definite, Indefinite):
                await self._environment.sleep(PAUSE_S)
            finally:
                client.close()


def measure(options: argparse.Namespace, directory: Path) -> list[Measurement]:
    """The windows of the one environment that the options name, which must be entered already."""
    test = Test(
        environment=options.env[0],
        nodes=node_names(options.nodes),
        workload="cas-register",
        nemesis=parse_nemesis("all", 1.0),
        time_limit_s=1.0,
        rate=1.0,
        concurrency=1,
        seed=options.seed,
        hosts=options.hosts,
        identity=options.identity,
        known_hosts=options.known_hosts,
        accept_unknown_hosts=options.accept_unknown_hosts,
    )
    system = Raft()
    environment = create_environment(test, system, directory, lambda notice: print(notice, file=sys.stderr))
    bench = Bench(environment, system, directory)
    try:
        return environment.run(lambda: bench.measure(options.seed, options.repeat))
    finally:
        bench.ledger.close(bench.clean)


# -- in all of them ----------------------------------------------------------------------------------------------------


def measured_elsewhere(environment: str, arguments: Sequence[str]) -> list[Measurement]:
    """The windows of one environment, measured in a process of its own: `local` has a namespace of its own."""
    with tempfile.TemporaryDirectory() as directory:
        rows = Path(directory) / "rows.json"
        again = [sys.executable, "-P", __file__, *arguments, "--env", environment, "--rows", str(rows)]
        enter = namespaces.reexecute if environment == "local" else subprocess.call
        code = enter(again)
        if code != 0:
            sys.exit(f"{environment}: the measurement ended with {code}")
        return [Measurement(**row) for row in json.loads(rows.read_text())]


def brief(evidence: object) -> str:
    """Return the evidence in a few words: `packets_dropped 8; probes heard_before 12, heard 0`."""
    if not isinstance(evidence, Mapping):
        return str(evidence)
    words = []
    for name, found in evidence.items():
        if not isinstance(found, Mapping):
            continue
        numbers = {key: one for key, one in found.items() if isinstance(one, int | float)}
        if name.startswith("packets") or name in ("delayed", "failed", "refused", "held"):
            words.append(f"{name} {sum(numbers.values())}")
        elif numbers:
            words.append(f"{name} {', '.join(f'{key} {one:.4g}' for key, one in numbers.items())}")
    return "; ".join(words)


def cell(windows: Sequence[Measurement]) -> str:
    """One fault in one environment: the worst of its windows, with the median of the times."""
    order = (NOT_SEEN, FAILED, LATE, SEEN, LACKING)
    worst = min(windows, key=lambda window: order.index(window.outcome))
    if worst.outcome == LACKING:
        return f"- ({worst.what})"
    times = [window.believed_ms for window in windows if window.believed_ms is not None]
    head = f"{statistics.median(times):.0f} ms" if worst.outcome == SEEN else worst.outcome
    return f"{head}: {brief(worst.what)}"


def show(environments: Sequence[str], windows: Sequence[Measurement]) -> None:
    """The matrix, and the medians below it."""
    console = Console(highlight=False)
    if not console.is_terminal:
        console.width = WIDTH
    table = Table(box=None, pad_edge=False, header_style="bold")
    for title in ("fault", *environments):
        table.add_column(title, overflow="fold")
    for fault in dict.fromkeys(window.fault for window in windows):
        cells = [[w for w in windows if (w.fault, w.environment) == (fault, name)] for name in environments]
        table.add_row(fault, *(cell(found) if found else "-" for found in cells))
    console.print(table)
    for name in environments:
        mine = [window for window in windows if window.environment == name and window.outcome != LACKING]
        times = [window.believed_ms for window in mine if window.believed_ms is not None]
        counts = Counter(window.outcome for window in mine)
        console.print(
            f"{name}: {len(mine)} faults; {counts[SEEN]} seen, after "
            f"{statistics.median(times or [0]):.0f} ms at the median; "
            f"{counts[LATE]} seen late; {counts[NOT_SEEN]} applied, not seen; {counts[FAILED]} failed"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--env", action="append", help="where; again and again; all that work here by default")
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--repeat", type=int, default=1, help="how often each fault is done")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--hosts", help="machines for --env ssh")
    parser.add_argument("--identity")
    parser.add_argument("--known-hosts")
    parser.add_argument("--accept-unknown-hosts", action="store_true")
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--rows", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.rows is not None:
        options.env = options.env[-1:]
        with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
            rows = [asdict(window) for window in measure(options, Path(directory))]
        options.rows.write_text(json.dumps(rows))
        return
    here = [name for name in ("sim", "local", "docker") if ENVIRONMENTS[name].why_unavailable() is None]
    environments = options.env or here
    windows = [window for name in environments for window in measured_elsewhere(name, sys.argv[1:])]
    if options.json:
        print(json.dumps([asdict(window) for window in windows]))
    else:
        show(environments, windows)
    sys.exit(any(window.outcome in (NOT_SEEN, FAILED) for window in windows))


if __name__ == "__main__":
    main()
