"""`splitbrain replay --at`: stop an exact replay at an instant, and run a command beside a node."""

from __future__ import annotations

import os
import re
import shutil
import sys
from dataclasses import astuple, dataclass
from decimal import Decimal
from itertools import count
from pathlib import Path
from typing import Annotated

from splitbrain.checkers.formats import jsonl
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.definition.command_lines import replay_command
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.revisions import describe_stale_seed
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import UNKNOWN, UsageError
from splitbrain.harness.replay.difference import first_difference, list_changed_versions
from splitbrain.harness.run.wrapper import OUTPUT, WRAPPERS, Inspection
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import HISTORY
from splitbrain.harness.stored_runs.artefact import Artefact
from splitbrain.harness.stored_runs.run import read_results
from splitbrain.harness.stored_runs.secrets import read_secrets


@dataclass(frozen=True)
class Stop:
    """The options of an inspection."""

    at: Annotated[
        str | None,
        Flag(
            metavar="TIME",
            group=Group.INSPECTION,
            help="Stop the replay of a run in vm at this time of its history, such as 5.89 (seconds) or 5890.6ms, and "
            "run the command of --exec. Clients and the other nodes stay frozen.",
        ),
    ] = None
    command: Annotated[
        str | None,
        Flag(
            "--exec",
            metavar="COMMAND",
            group=Group.INSPECTION,
            help="The shell command to run at the time of --at, in the directory and the namespaces of the node, for "
            "up to 30 s of the guest's time. It gets the node's processes in $PID, the node's $ADDRESS and "
            "$PORT, and a directory $OUT for files to copy out.",
        ),
    ] = None
    node: Annotated[
        str | None,
        Flag(
            metavar="NODE",
            group=Group.INSPECTION,
            help="The node on which the command of --exec runs. The default is the first node.",
        ),
    ] = None
    out: Annotated[
        Path | None,
        Flag(
            metavar="DIR",
            group=Group.INSPECTION,
            help="A new directory for the files that the command of --exec puts in $OUT, and for the history up to "
            "that time.",
        ),
    ] = None


def inspect_run(artefact: Artefact, run: Path, stop: Stop, terminal: Terminal) -> int:
    """Print the command's output and save its files. Return 0, or 1 if it failed, or 2 if the replay differed."""
    at, command, node, out = astuple(stop)
    if at is None or not command:
        raise UsageError("to stop a replay and run a command, give both --at TIME and --exec COMMAND")
    test = validate_test(artefact.definition, runs_own_code=True)
    if test.environment not in WRAPPERS:
        first = f"{replay_command(str(run), test)} --env {next(iter(WRAPPERS))}"
        raise UsageError(
            f"--at: a run in {test.environment} cannot be stopped; `{first}` finds a run that can be stopped"
        )
    if (results := read_results(run)) is None or results.origin is None or results.seed != test.seed:
        raise UsageError(f"--at: {run} has no valid results.json of this run; name the directory of the finished run")
    time_ns = _parse_time_ns(at)
    end_ns = _read_end_ns(run / HISTORY)
    if end_ns is not None and time_ns > end_ns:
        raise UsageError(f"--at {at}: the history ends at {end_ns / 1e9:.9f} s; a time without a unit is in seconds")
    if (node := node or test.nodes[0]) not in test.nodes:
        raise UsageError(f"--node {short(node)}: must be one of {', '.join(test.nodes)}")
    if out is not None and (os.path.lexists(out) or not os.access(f"{out.parent}/", os.W_OK)):
        raise UsageError(f"--out {out}: name a new directory in a writable one")
    origin_ns = results.origin.monotonic_ns
    with scratch_directory() as files:
        inspection = Inspection(origin_ns + time_ns, node, command)
        stopped_ns, status, versions = WRAPPERS[test.environment].inspect(test, inspection, files, terminal.say)
        causes = list_changed_versions(artefact.versions or {}, versions)
        difference = first_difference(run, files)
        if difference and (stale_seed := describe_stale_seed(test.behaviour_revision)):
            causes.insert(0, stale_seed)
        events = (files / HISTORY).read_bytes().count(b"\n")
        if (difference and difference.replayed is not None) or (causes and not events):
            terminal.error(f"not the recorded run: {short('; '.join(causes) or str(difference), 500)}")
            if terminal.json:
                terminal.document({"is_prefix": False, "causes": causes, "difference": difference})
            return UNKNOWN
        if stopped_ns is None:
            raise UsageError(f"--at {at}: the run ends before that; choose an earlier time")
        output = read_secrets(run).hide((files / OUTPUT).read_text(errors="replace"))
        time_s = (stopped_ns - origin_ns) / 1e9
        saved = _save_files(files, out, f"{node}-at-{at}")
    if terminal.json:
        facts = {"is_prefix": True, "events": events, "time_s": time_s, "node": node}
        terminal.document({**facts, "status": status, "output": output, "files": saved})
    else:
        terminal.lines(output.expandtabs().splitlines())
    sys.stdout.flush()
    ending = "timed out" if status is None else f"exited with {status}"
    terminal.say(f"stopped at {time_s:.6f} s, after {events} events as recorded; beside {node}, the command {ending}")
    if saved is not None:
        terminal.say(f"its files are in {saved}")
    return int(status != 0)


def _parse_time_ns(text: str) -> int:
    """Parse a time such as `5890.662ms`. A number without a unit, such as `5.89`, is in seconds."""
    if (match := re.fullmatch(r"([0-9]{1,18}(?:\.[0-9]+)?)(s|ms|us|ns|)", text)) is None:
        raise UsageError(f"--at {short(text)}: must be a time of the history, such as 5.89 or 5890.662ms")
    number, unit = match.groups()
    unit_ns = {"": 10**9, "s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}[unit]
    return int(Decimal(number) * unit_ns)


def _read_end_ns(history: Path) -> int | None:
    untrusted.require_file(history)
    with history.open("rb") as lines:
        return max((event.time or 0 for _, event in jsonl.parse_events(lines, str(history), "drop")), default=None)


def _save_files(files: Path, out: Path | None, default: str) -> str | None:
    """Copy the files if the user has named a place, or the command has written any. Return where they are."""
    if out is None and {*os.listdir(files)} == {HISTORY, OUTPUT}:
        return None
    names = (f"{default}-{number}" if number > 1 else default for number in count(1))
    out = out or Path(next(name for name in names if not os.path.lexists(name)))
    try:
        return str(shutil.move(files, out.absolute()))
    except OSError as error:
        raise UsageError(f"--out {out}: {error.strerror or error}; name a new directory in a writable one") from None
