"""How long one command takes to find 24 known bugs in real databases, without being told where they are.

    python benchmarks/known_bugs.py [--system mysql --system nats] [--nemesis all] [--minutes 5] [--jobs 2]
                                    [--first-seed 1] [--cache DIR] [--store DIR] [--json]

Runs the same campaign on each system, apart from its workload and number of nodes, until its bugs are found or the
time is up. A bug counts only if a run's logs or anomalies identify it; all other signatures are listed.

Needs Debian 12 after `make test-setup`, and `micromamba`. Other versions come from conda-forge, PyPI and Debian.

As a control, `splitbrain campaign --env local --nodes 3 --nemesis explore --seeds 1..30` should be valid for the
built-in Raft, PostgreSQL 15 and Redis 7.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from itertools import combinations
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from splitbrain.harness.campaign.coverage import list_profiles
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.stored_runs.jobs import Cell

EXAMPLES = Path(__file__).resolve().parent.parent / "examples"
ADAPTERS = Path(__file__).resolve().parent / "adapters"
CRASHES = ("kill", "restart", "disk")
CUTS = ("partition", "pause")
LOST_UPDATES = ("lost write", "resurrected value")  # a value comes back if its delete is lost
LOSSES = (*LOST_UPDATES, "dirty read", "a version goes back", "two values under one version")

Violation = Mapping[str, Any]
"""As in `results.json`."""


class Run:
    """The files of an invalid run."""

    def __init__(self, directory: Path) -> None:
        results = json.loads((directory / "results.json").read_bytes())
        self.directory, self.faults = directory, results["faults"]
        self.last_point = next((row["point"]["name"] for row in reversed(self.faults) if "point" in row), "")
        losses = (row["evidence"]["lost"] for row in reversed(self.faults) if "lost" in (row.get("evidence") or {}))
        self.last_losses = [*next(losses, {}).values()]
        self.logs = [log.read_text(errors="replace") for log in directory.glob("n*/node.log")]
        self.violations = [
            (name, failure["violation"])
            for name, check in results["checks"].items()
            if check["verdict"] == "invalid"
            for failure in (check, *check["others"])
        ]

    def has_logged(self, pattern: str) -> bool:
        return any(re.search(pattern, log, re.DOTALL) for log in self.logs)

    def list_faults(self, kinds: Collection[str], violation: Violation, lead_s: float = 0) -> list[tuple[float, float]]:
        """Return the periods of the faults that were active during the counterexample, or up to `lead_s` before it."""
        begin, end = get_period(violation)
        periods = [(row["begin"], row.get("end") or math.inf) for row in self.faults if row["fault"] in kinds]
        return [(first, last) for first, last in periods if first <= end and last >= begin - lead_s]


def get_period(violation: Violation) -> tuple[float, float]:
    """Return the seconds from the first call of a counterexample to its last call or return."""
    times = [op[name] for op in violation["window"] for name in ("call_time", "return_time") if op.get(name)]
    return min(times) / 1e9, max(times) / 1e9


def is_loss_in_crash(run: Run, violation: Violation) -> bool:
    return violation["rule"] in LOSSES and bool(run.list_faults(CRASHES, violation))


def is_double_cas(run: Run, violation: Violation) -> bool:
    """Return whether two concurrent compare-and-set operations replaced the same value."""
    swaps = [op for op in violation.get("window", ()) if (op["f"], op["status"]) == ("cas", "ok")]
    return any(
        a["value"][0] == b["value"][0] and a["call_time"] < b["return_time"] and b["call_time"] < a["return_time"]
        for a, b in combinations(swaps, 2)
    )


def is_block_order_loss(run: Run, violation: Violation) -> bool:
    """Return whether a key lost its value in a restart, without a power failure, in a stream that passed block 9."""
    blocked = violation.get("blocked", {})
    return (
        blocked.get("f") == "read"
        and (blocked.get("result") is None or violation["rule"] in LOST_UPDATES)
        and bool(run.list_faults(CRASHES, violation))
        and all(row["fault"] != "disk" for row in run.faults)
        and any(run.directory.glob("n*/data/jetstream/*/streams/*/msgs/[1-9][0-9]*.blk"))
    )


def is_epoch_loss(run: Run, violation: Violation) -> bool:
    """Return whether a write was lost, and a node discarded transactions or crashed as it adopted an epoch."""
    if "-> currentEpoch" in run.last_point:
        return violation["rule"] in LOSSES
    return violation["rule"] in LOST_UPDATES and run.has_logged("Truncating log")  # stale reads also go back


def is_journal_loss(run: Run, violation: Violation) -> bool:
    """Return whether a write was lost in a restart, while no node that was cut off came back to answer its clients."""
    if not is_loss_in_crash(run, violation):
        return False
    returns = [op["return_time"] / 1e9 for op in violation["window"] if op.get("return_time")]
    return not any(0 <= at - end < 1 for _, end in run.list_faults(CUTS, violation, lead_s=1) for at in returns)


def is_uncommitted_answer(run: Run, violation: Violation) -> bool:
    """Return whether a write was lost after a partition or a pause, with no restart that could explain it."""
    return (
        violation["rule"] in LOSSES
        and bool(run.list_faults(CUTS, violation, lead_s=2))
        and not run.list_faults(CRASHES, violation, lead_s=10)
    )


def is_loss_at(point: str, fault: str) -> Callable[[Run, Violation], bool]:
    """Return a test of whether the run's last fault was this one at that point, which lost an element of a queue."""

    def shows(run: Run, violation: Violation) -> bool:
        return (
            run.last_point.startswith(point)
            and run.faults[-1]["asked"].startswith(fault)
            and "lost" in violation["rule"]
        )

    return shows


def is_first_start_loss(run: Run, violation: Violation) -> bool:
    return violation["rule"] in LOSSES and any("db" in loss.get("never_synced", ()) for loss in run.last_losses)


def is_first_commit_loss(run: Run, violation: Violation) -> bool:
    """Return whether a power failure without any I/O error took an acknowledged commit from the log alone."""
    has_errors = any(row["asked"].startswith(("disk:fail", "disk:full")) for row in run.faults)
    is_log_loss = any([*loss["files"]] == ["db-wal"] for loss in run.last_losses)
    return violation["rule"] in LOSSES and is_log_loss and not has_errors


def is_compacted_delete(run: Run, violation: Violation) -> bool:
    """Return whether a stream lacks a delete at exactly the revision of a compaction."""
    revisions = [op.get("result") for op in violation.get("window", ()) if op["f"] == "delete"]
    return violation["rule"] == "lost delete event" and any(run.has_logged(rf"compact {at}\b") for at in revisions)


def is_repeat_after_snapshot(run: Run, violation: Violation) -> bool:
    return violation["rule"] == "repeated event" and run.has_logged("applying incoming snapshot")


@dataclass(frozen=True)
class Bug:
    """A bug shows either as a violation in the history, or as a node that fails and whose `log` matches a pattern."""

    number: int
    title: str
    shows_in: Callable[[Run, Violation], bool] | None = None
    log: str = ""

    def explains(self, run: Run, check: str, violation: Violation) -> bool:
        if self.shows_in:
            return check == "linearizable" and self.shows_in(run, violation)
        return check != "linearizable" and run.has_logged(self.log)


@dataclass(frozen=True)
class Target:
    """A system in one version, which the command `probe` prints. Unless it is installed, `package` is `SOURCE:NAME`."""

    system: str
    version: str
    probe: Sequence[str]
    nodes: int
    workload: str
    bugs: Sequence[Bug]
    package: str = ""
    tuning: str = ""


BUGS = {
    bug.number: bug
    for bug in (
        Bug(1, "an acknowledged write is lost", is_loss_in_crash),
        Bug(2, "G2-item at serializable", lambda _, violation: violation["rule"] == "G2-item"),
        Bug(3, "lost update at repeatable read", lambda _, violation: violation["rule"] == "lost-update"),
        Bug(4, "two compare-and-set operations succeed", is_double_cas),
        Bug(5, "recovery deletes a key's newest value", is_block_order_loss),
        Bug(6, "writes are lost (ZOOKEEPER-4643)", is_epoch_loss),
        Bug(7, "no start with an empty log (ZOOKEEPER-2332)", log=r"on disk\s+\S+EOFException.{,500}FileHeader\."),
        Bug(8, "no start with an old epoch (ZOOKEEPER-2354)", log=r"current epoch, \w+, is older than the last zxid"),
        Bug(9, "SIGBUS after a torn first write", log=r"signal SIGBUS.{,3000}bbolt\."),
        Bug(10, "no service with a log without members", log=r"at commit index 0\n(?!.*ready to serve).*publish error"),
        Bug(11, "a restart loses acknowledged entries", is_journal_loss),
        Bug(12, "uncommitted entries are applied", is_uncommitted_answer),
        Bug(13, "compaction deletes a job", is_loss_at("after unlink binlog", "kill")),
        Bug(14, "a failed fsync is ignored (#477)", is_loss_at("before sync binlog", "disk:fail")),
        Bug(15, "no start without the shadow file", log=r"Cannot open file \S*db\.shadow"),
        Bug(16, "the first commit is not synced (#8172)", is_first_commit_loss),
        Bug(17, "an early power failure empties the database (#8103)", is_first_start_loss),
        Bug(18, "no start with an empty node-id (#3489)", log=r"uuid string is wrong length"),
        Bug(19, "a watch misses the delete at a compaction (#18089)", is_compacted_delete),
        Bug(20, "a watch starts again after a snapshot (#15271)", is_repeat_after_snapshot),
        Bug(21, "dirty reads (#5229)", lambda _, violation: violation["rule"] == "dirty read"),
        Bug(22, "no start with its own snapshot", log="transaction rolled back during snapshot recovery"),
        Bug(23, "SIGSEGV when a replica reconnects", log=r"Segmentation fault.{,4000} in txn_limbo_ack"),
        Bug(24, "no writes with an unfinished log (#12081)", log=r"\.xlog\.inprogress': File exists"),
    )
}


def probe_python(package: str) -> list[str]:
    return [sys.executable, "-c", f"from importlib.metadata import version; print(version({package!r}))"]


def pick(*numbers: int) -> list[Bug]:
    return [BUGS[number] for number in numbers]


MYSQL = str(EXAMPLES / "mysql/mysql.py")
PYSYNCOBJ = str(EXAMPLES / "pysyncobj/pysyncobj_register.py")
EMBEDDED = str(EXAMPLES / "embedded/embedded.py")
BEANSTALK = str(ADAPTERS / "beanstalk.py")
CONSUL = str(ADAPTERS / "consul_kv.py")
TARANTOOL = str(ADAPTERS / "tarantool_sync.py")
TARGETS = {
    "etcd-3.4.16": Target("etcd", "3.4.16", ["etcd", "--version"], 1, "cas-register", pick(1), "conda:etcd"),
    "postgresql": Target(
        "postgresql", "12.3", ["postgres", "--version"], 1, "list-append", pick(2), "conda:postgresql"
    ),
    "mysql": Target(MYSQL, "8.0.33", ["mysqld", "--version"], 1, "list-append", pick(3), "conda:mysql-server"),
    # With compare-and-set alone, bug 4 would hide bug 5.
    "nats": Target("nats", "2.9.10", ["nats-server", "--version"], 3, "cas-register,register", pick(4, 5)),
    "zookeeper": Target("zookeeper", "3.8.0", ["dpkg-query", "-W", "zookeeper"], 3, "cas-register", pick(6, 7, 8)),
    "etcd-3.4.23": Target("etcd", "3.4.23", ["etcd", "--version"], 1, "cas-register", pick(9, 10)),
    "etcd-watch": Target("etcd", "3.4.23", ["etcd", "--version"], 3, "watch", pick(19, 20)),
    "pysyncobj": Target(PYSYNCOBJ, "0.3.17", probe_python("pysyncobj"), 3, "register", pick(11, 12)),
    "beanstalkd": Target(
        BEANSTALK, "1.12", ["beanstalkd", "-v"], 1, "at-least-once-queue", pick(13, 14), "apt:beanstalkd"
    ),
    "kuzu": Target(EMBEDDED, "0.11.3", probe_python("kuzu"), 1, "register", pick(15), "pip:kuzu", "engine=kuzu"),
    "turso": Target(
        EMBEDDED, "0.7.0", probe_python("pyturso"), 1, "register", pick(16, 17), "pip:pyturso", "engine=turso"
    ),
    "consul": Target(CONSUL, "1.7.3", ["consul", "version"], 3, "register", pick(18), "conda:consul"),
    "tarantool": Target(
        TARANTOOL, "2.6.0", ["tarantool", "--version"], 3, "register", pick(21, 22, 23, 24), "apt:tarantool"
    ),
}


def fetch(source: str, name: str, version: str, prefix: Path) -> None:
    """Put a package under the prefix. Installing Debian's would start a service."""
    run = partial(subprocess.run, stdout=sys.stderr, check=True)
    if source == "conda":
        run(["micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", f"{name}={version}"])
    elif source == "pip":
        run([sys.executable, "-m", "pip", "install", "-q", "--target", prefix, f"{name}=={version}"])
    else:
        with TemporaryDirectory() as scratch:
            run(["apt-get", "download", "-qq", name], cwd=scratch)
            run(["dpkg", "-x", *Path(scratch).glob("*.deb"), prefix])


def install(target: Target, cache: Path) -> dict[str, str]:
    """Return the environment variables with which the target's version is found first. Exits if it is missing."""
    variables, (source, _, name) = {**os.environ, "ETCD_UNSUPPORTED_ARCH": "arm64"}, target.package.partition(":")
    hint = "install micromamba" if source == "conda" else "run `make test-setup` as root on Debian 12"
    try:
        if source:
            prefix = cache.resolve() / f"{name}-{target.version}"
            variables["PATH"] = f"{prefix}/bin:{prefix}/usr/bin:{variables['PATH']}"
            variables |= {"PYTHONPATH": str(prefix)} if source == "pip" else {}
            if not prefix.exists():
                cache.mkdir(parents=True, exist_ok=True)
                fetch(source, name, target.version, prefix)
        printed = subprocess.check_output(target.probe, env=variables, text=True)
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"{target.system} {target.version} is missing ({error}): {hint}")
    if not re.search(rf"(?<![\d.]){re.escape(target.version)}(?!\d)", printed):
        sys.exit(f"{target.system} must be version {target.version}, not {printed.splitlines()[:1]}: {hint}")
    return variables


@dataclass
class Findings:
    """What a campaign found: the first detection of each bug, and the signatures that no bug explains."""

    seconds: int = 0
    bugs: dict[int, dict[str, Any]] = field(default_factory=dict)
    others: dict[str, dict[str, Any]] = field(default_factory=dict)
    outcomes: dict[str, int] = field(default_factory=dict)

    def add_run(self, directory: Path, bugs: Sequence[Bug]) -> None:
        """Count a run that has just finished, and print each bug that it is the first to show."""
        outcome = json.loads((directory / "row.json").read_bytes())["verdict"]
        self.outcomes[outcome] = self.outcomes.get(outcome, 0) + 1
        if outcome != "invalid" or not (directory / "results.json").exists():
            return
        run = Run(directory)
        for check, violation in run.violations:
            explaining = [bug for bug in bugs if bug.explains(run, check, violation)]
            for bug in explaining:
                if bug.number not in self.bugs:
                    self.bugs[bug.number] = {"seconds": self.seconds, "run": str(directory)}
                    print(f"bug {bug.number} after {self.seconds} s: {bug.title} ({directory})", file=sys.stderr)
            if not explaining:
                signature = str(Signature(check, violation["rule"], violation.get("shape", "")))
                self.others.setdefault(signature, {"count": 0, "run": str(directory)})["count"] += 1


def run_campaign(target: Target, variables: Mapping[str, str], store: Path, given: argparse.Namespace) -> Findings:
    """Watch a campaign until it has found the target's bugs or the time is up. Runs that end later do not count."""
    command = [sys.executable, "-m", "splitbrain", "campaign", "--system", target.system, "--env", "local"]
    command += ["--nemesis", given.nemesis, "--jobs", str(given.jobs)]
    profiles = list_profiles(Cell(env="local", system=target.system, nodes=target.nodes, nemesis=given.nemesis))
    first_seed = given.first_seed + (1 - given.first_seed) % len(profiles)
    command += ["--seeds", f"{first_seed}..{first_seed + 999}", "--nodes", str(target.nodes)]
    command += [
        "--workload",
        target.workload,
        "--store",
        str(store),
        *(["--tuning", target.tuning] if target.tuning else []),
    ]
    findings, seen, began = Findings(), set[Path](), time.monotonic()
    store.mkdir(parents=True)
    with (store / "output.txt").open("w") as output:
        campaign = subprocess.Popen(command, env=variables, stdout=output, stderr=output, start_new_session=True)
    try:
        while campaign.poll() is None and len(findings.bugs) < len(target.bugs):
            time.sleep(1)
            findings.seconds = round(time.monotonic() - began)
            finished = {row.parent.resolve() for row in store.glob("*/*/row.json")}  # `latest` is a link
            for directory in sorted(finished - seen):
                findings.add_run(directory, target.bugs)
            seen |= finished
            if findings.seconds >= 60 * given.minutes:
                break
    finally:
        has_ended = campaign.poll() is not None
        campaign.send_signal(signal.SIGINT)
        campaign.wait()
    if has_ended and not seen:
        print((store / "output.txt").read_text(), file=sys.stderr)
    return findings


def print_summary(found: Mapping[str, Findings]) -> None:
    print("| # | system | bug | found after |\n|---|---|---|---|")
    for name, findings in found.items():
        for bug in TARGETS[name].bugs:
            first = findings.bugs.get(bug.number)
            after = f"{first['seconds']} s" if first else f"not in {findings.seconds} s"
            print(f"| {bug.number} | {name} | {bug.title} | {after} |")
    for name, findings in found.items():
        outcomes = ", ".join(f"{count} {outcome}" for outcome, count in Counter(findings.outcomes).most_common())
        print(f"\n{name}: {outcomes or 'no run finished'}")
        for signature, other in findings.others.items():
            print(f"  {other['count']} x {signature}: {other['run']}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--system", action="append", choices=TARGETS, help="all by default")
    parser.add_argument("--nemesis", default="explore")
    parser.add_argument("--minutes", type=float, default=5, help="for each system")
    parser.add_argument("--jobs", type=int, default=2, help="runs at the same time")
    parser.add_argument("--first-seed", type=int, default=1, help="raised to the next that begins a rotation")
    parser.add_argument("--cache", type=Path, default=Path("build/known-bugs"), help="where versions are installed")
    parser.add_argument("--store", type=Path, help="where to keep the runs; by default they are deleted")
    parser.add_argument("--json", action="store_true")
    given = parser.parse_args()
    names = list(dict.fromkeys(given.system or TARGETS))
    # A store remembers the crash points that were tried, which would give a second measurement a head start.
    if given.store and (used := [name for name in names if (given.store / name).exists()]):
        parser.error(f"{given.store / used[0]} exists: choose another --store")
    signal.signal(signal.SIGINT, signal.default_int_handler)  # if it were ignored, campaigns would inherit that
    variables = {name: install(TARGETS[name], given.cache) for name in names}
    found = {}
    with TemporaryDirectory(prefix="splitbrain-known-bugs-") as scratch:
        for name in names:
            print(f"{name}: at most {given.minutes:g} min", file=sys.stderr)
            found[name] = run_campaign(TARGETS[name], variables[name], Path(given.store or scratch, name), given)
    if given.json:
        print(json.dumps({name: asdict(findings) for name, findings in found.items()}, indent=2))
    else:
        print_summary(found)


if __name__ == "__main__":
    main()
