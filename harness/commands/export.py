"""`splitbrain export`: write a run as a regression test (`report.regression`) or a bug report (`report.bug`)."""

from __future__ import annotations

import math
import os
import re
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
from msgspec import UNSET

from splitbrain.harness.commands.console.flags import (
    ComposeFlag,
    RecordedSystemFlag,
    RecordedWorkloadFlag,
    option_parameters,
    select_given,
    with_parameters,
)
from splitbrain.harness.commands.console.names import locate_run
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag, StoreFlag
from splitbrain.harness.definition.builder import fix_tuning, with_scenario, with_schedule
from splitbrain.harness.definition.command_lines import SENSITIVE_SETTINGS, user_code_flags
from splitbrain.harness.definition.groups import Group
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.definition.secret_options import conceal_client, conceal_tuning
from splitbrain.harness.definition.test import Test
from splitbrain.harness.definition.validation import validate_test
from splitbrain.harness.definition.variation import follows_from_seed
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nodes.variables import omit_basic
from splitbrain.harness.replay.plan import build_replay_test, look_for_failure
from splitbrain.harness.replay.proof import NO_RATE, MeasuredRate, read_rate
from splitbrain.harness.replay.recorded import find_run, find_wanted_failure
from splitbrain.harness.replay.trust import with_code, with_hosts, with_sensitive_settings
from splitbrain.harness.report.regression import render_repeated_test, render_simulated_test
from splitbrain.harness.run.wrapper import unwrap
from splitbrain.harness.safety import escape
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.references import REFERENCE
from splitbrain.harness.shrink.original import read_failure
from splitbrain.harness.shrink.real_nodes.clusters import MIN_TIME_LIMIT_S
from splitbrain.harness.shrink.real_nodes.recording import read_recording
from splitbrain.harness.stored_runs.artefact import Artefact, read_artefact
from splitbrain.harness.stored_runs.run import (
    load_results,
    read_results,
)
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.systems import choose_system

if TYPE_CHECKING:
    from splitbrain.harness.report.bug.workflow import Summary

_VERIFY_LIMIT_S = 120.0


_VerifyFlag = Annotated[
    bool,
    Flag(
        "--verify",
        group=Group.COMMON,
        help="With --bug-report: run the report's script here, and say whether the script shows the failure.",
    ),
]
_TimeLimitFlag = Annotated[
    float | None,
    Flag(
        metavar="SECONDS", group=Group.COMMON, help=f"How long --verify may take. The default is {_VERIFY_LIMIT_S:g}."
    ),
]
_SignatureFlag = Annotated[
    str | None,
    Flag(
        metavar="TEXT",
        group=Group.COMMON,
        help="If the run has several failures, export the failure whose signature contains this text.",
    ),
]
_JsonFlag = Annotated[
    bool,
    Flag(
        "--json",
        group=Group.OUTPUT,
        help="With --bug-report: print only one JSON object, whose `outcome` is `reproduced`, `not reproduced` or "
        "`not tried`.",
    ),
]
_LiveFlag = Annotated[
    bool,
    Flag(
        "--live",
        group=Group.COMMON,
        help="With --pytest: write a test that starts the system and injects the run's faults again. Every test does.",
    ),
]
_HostsFlag = Annotated[
    str | None,
    Flag(
        metavar="HOSTS",
        group=Group.HOSTS,
        help="With --pytest: the machines or containers to test on, for a run in ssh or attach.",
    ),
]


@with_parameters({name: option_parameters()[name] for name in SENSITIVE_SETTINGS})
def export_command(
    settings: dict[str, Any],
    *,
    path: Annotated[
        Path,
        Argument(metavar="RUN", help="A failed run, by its path or its name in the store, or the run's artefact.json."),
    ],
    pytest: Annotated[
        Path | None, Flag(metavar="FILE", group=Group.COMMON, help="Write a regression test to this new file.")
    ] = None,
    bug_report: Annotated[
        Path | None,
        Flag(
            metavar="DIR", group=Group.COMMON, help="Write a report for the system's maintainers to this new directory."
        ),
    ] = None,
    verify: _VerifyFlag = False,
    time_limit: _TimeLimitFlag = None,
    signature: _SignatureFlag = None,
    json: _JsonFlag = False,
    live: _LiveFlag = False,
    system: RecordedSystemFlag = None,
    compose: ComposeFlag = None,
    workload: RecordedWorkloadFlag = None,
    hosts: _HostsFlag = None,
    store: StoreFlag = Path("store"),
) -> None:
    """Export a failed run as a pytest regression test, or as a bug report for the maintainers of the system.

        splitbrain export store/latest --pytest test_stale_read.py
        splitbrain export store/latest --bug-report bug-report --verify

    The test starts the system and injects the run's faults again, so it fails until the bug is fixed. If `replay
    --prove-fix` or `shrink` has measured how often the failure recurs, the test repeats the run as often as a proof
    needs. Otherwise it makes one run, which repeats a simulated run exactly, but proves nothing on real nodes.

    If the run saved data at a crash, the bug report has a script that starts the nodes on that data, without
    splitbrain. With --verify, the command runs the script in private namespaces on the data of each crash, until the
    failure shows. It exits with 0 whether or not the failure shows. Commands for a container or another host are never
    tried. Your server reads the stored data with your access to files, so verify only runs that you trust.
    """
    if (pytest is None) == (bug_report is None):
        raise UsageError("give either --bug-report DIR or --pytest FILE")
    path = locate_run(store, path)
    verify_limit_s = _choose_verify_limit(verify, time_limit)
    if bug_report is not None:
        if live or hosts is not None or select_given(settings).keys() - {"client"}:
            raise UsageError("--bug-report injects no faults: leave out --live, and the options for hosts and images")
        terminal = Terminal(json)
        test = _confirm_reported_test(path, choose_system(system, compose), workload, settings["client"], terminal)
        run = path if path.is_dir() else path.parent
        summary = _write_bug_report(run, test, signature, bug_report, verify_limit_s, terminal)
        _print_summary(summary, bug_report, verify, terminal)
        return
    if verify or json:
        raise UsageError("--verify and --json: only with --bug-report DIR; leave them out")
    assert pytest is not None
    artefact = read_artefact(path)
    failure = find_wanted_failure(artefact, path, signature, Terminal().say)
    _export_test(artefact, failure, path, pytest, choose_system(system, compose), workload, hosts, settings)


def _export_test(
    artefact: Artefact,
    failure: Signature | None,
    path: Path,
    target: Path,
    system: str | None,
    workload: str | None,
    hosts: str | None,
    settings: dict[str, Any],
) -> None:
    """Write a test that repeats the simulation, or that starts the system. Raises `UsageError`."""
    hints = []
    run = path if path.is_dir() else path.parent
    results = read_results(run)
    variables = omit_basic(results.passed_variables or ()) if results else []
    recorded = validate_test(artefact.definition)
    is_simulated = recorded.environment == SimEnvironment.name
    if hosts is not None and is_simulated:
        raise UsageError("--hosts: only for a run on ssh or attach; leave it out")
    rate = _find_rate(artefact, failure, path)
    confirmed = with_code(recorded, system, workload)
    if not is_simulated:
        confirmed = with_sensitive_settings(with_hosts(confirmed, None, hosts), None, settings)
    today = msgspec.structs.replace(artefact, definition=confirmed, failure=failure)

    if is_simulated and rate is None:
        today = _make_repeatable(today)
        today = msgspec.structs.replace(today, definition=_remove_secrets(today.definition, run))
        text = render_simulated_test(today, target.parent, variables)
    else:
        found_run, _ = find_run(path, artefact) or (None, None)
        test = _build_live_test(today, found_run) if rate is None else _build_measured_test(today, rate)
        text = render_repeated_test(_remove_secrets(test, run), failure, rate, target.parent, variables)
        if rate is not None:
            hints.append(f"the test needs {rate.required} valid runs: {rate}")
        elif failure is not None:
            hints.append(f"{NO_RATE}; run `splitbrain replay --prove-fix` on the build that failed, and export again")
    if names := dict.fromkeys(re.findall(REFERENCE, text)):
        hints.append(f"the test takes secrets from the environment; set {', '.join(names)} before you run it")
    Terminal().lines([*hints, write_test(target, text)])


def _find_rate(artefact: Artefact, failure: Signature | None, path: Path) -> MeasuredRate | None:
    """Return the rate of the failure, if it was measured in the environment that the exported test will use."""
    run, _ = find_run(path, artefact) or (None, None)
    rate = run and read_rate(run, failure)
    return rate if rate and rate.environment == unwrap(artefact.definition.environment) else None


def _build_measured_test(artefact: Artefact, rate: MeasuredRate) -> Test:
    """Return the test of the replays, since the rate holds for no other."""
    definition = msgspec.structs.replace(artefact.definition, fail_fast=rate.fails_fast or UNSET)
    artefact = msgspec.structs.replace(artefact, definition=definition, digest=None)
    return validate_test(build_replay_test(artefact, rate.environment, 0, rate.aim_anew), runs_own_code=True)


def _remove_secrets(test: Test, run: Path) -> Test:
    """Return a confirmed test with names in place of secrets. Its faults may quote the paths and requests of a node."""
    if not user_code_flags(test.system, test.workload) and not test.client:
        return test
    secrets = read_secrets(run)
    return msgspec.structs.replace(
        test,
        client=test.client and conceal_client(test.client, [test.system_class]),
        tuning=test.tuning and conceal_tuning(test.tuning),
        scenario=secrets.hide_in(test.scenario),
        schedule=secrets.hide_in(test.schedule),
    )


def _choose_verify_limit(verify: bool, time_limit: float | None) -> float | None:
    if time_limit is None:
        return _VERIFY_LIMIT_S if verify else None
    if not verify:
        raise UsageError("--time-limit: only with --verify; add that, or leave it out")
    if not 0 < time_limit < math.inf:
        raise UsageError(f"--time-limit {time_limit:g}: give a number of seconds greater than 0")
    return time_limit


def _confirm_reported_test(
    path: Path, system: str | None, workload: str | None, client: str | None, terminal: Terminal
) -> Test:
    """Return the run's test with only such code and commands as the user has named. Raises `UsageError`."""
    recorded = validate_test(read_artefact(path).definition)
    test = with_code(recorded, system, workload)
    if test.name != recorded.name:
        terminal.say(f"warning: the run tested {short(recorded.tested)}, but the commands are those of {test.tested}")
    if recorded.client and not client:
        shown = escape.shell(hide_option("client", recorded.client))
        terminal.say(f"warning: the run had its own client; for the script to use it, add --client {shown}")
    return msgspec.structs.replace(test, client=client or UNSET)


def _write_bug_report(
    run: Path, test: Test, text: str | None, directory: Path, verify_limit_s: float | None, terminal: Terminal
) -> Summary:
    """Write the report to a directory that is new or empty, or else leave that as it was. Raises `UsageError`."""
    from splitbrain.harness.report.bug.workflow import BugReport

    failures = load_results(run).signatures
    if not failures:
        raise UsageError(f"{run}: no check has failed, so there is no bug to report")
    signature = None if text is None else read_failure(run, text=text).target.signature
    if signature is None and len(failures) > 1:
        choices = "; ".join(short(str(failure)) for failure in failures)
        terminal.say(f"the report is on the failure that decided the verdict; --signature chooses among: {choices}")
    try:
        directory.parent.mkdir(parents=True, exist_ok=True)
        if os.path.lexists(directory) and any(directory.iterdir()):
            raise UsageError(f"--bug-report {directory}: it is not empty; name a new directory")
        with TemporaryDirectory(prefix=".bug-report-", dir=directory.parent) as scratch:
            draft = Path(scratch, "report").resolve()
            draft.mkdir()
            summary = BugReport(run, test, draft, terminal.say, signature).write(verify_limit_s)
            directory.mkdir(exist_ok=True)
            for entry in draft.iterdir():
                shutil.move(entry, directory)
    except OSError as error:
        raise UsageError(
            f"--bug-report {directory}: {error.strerror or error}; name a new, writable directory"
        ) from error
    return summary


def _print_summary(summary: Summary, directory: Path, verify: bool, terminal: Terminal) -> None:
    from splitbrain.harness.report.bug.document import README, TIMELINE

    search = summary.search
    for sentence in summary.damage:
        terminal.say(f"warning: {sentence}")
    if search.left_out:
        terminal.say(f"left out: the values of {', '.join(search.left_out)}")
    for file, names in search.leaks.items():
        terminal.say(
            f"warning: {file} still holds the value of {', '.join(names)}; do not publish it if that is secret"
        )
    for file in search.unsearched:
        terminal.say(f"warning: {file} could not be searched for secrets; look at it yourself")

    outcome, reason, _ = summary.verification
    if terminal.json:
        fields = {"report": str(directory), "outcome": outcome, "reason": reason, "damage": summary.damage}
        terminal.document({**fields, **search._asdict()})
        return
    hint = "; --verify does that" if summary.can_verify and not verify else ""
    written = f"wrote {directory / README}; before you send the report, check these files for secrets that were missed:"
    files = (f"    {name}" for name in (README, TIMELINE, *search.to_check))
    terminal.lines([f"{outcome}: {reason}{hint}", written, *files])


def _make_repeatable(artefact: Artefact) -> Artefact:
    """Return the artefact, with the recorded faults in its test if the seed would now draw others."""
    test = artefact.definition
    if follows_from_seed(test):
        return artefact
    return msgspec.structs.replace(artefact, definition=validate_test(with_schedule(test, artefact.schedule)))


def _build_live_test(artefact: Artefact, run: Path | None) -> Test:
    """Return the test with its scenario, or else with the recorded faults. Raises `UsageError`.

    These become a scenario too, if possible: another node may be the leader next time, and a step waits for the
    evidence of its fault, without which the test could not pass.
    """
    test = msgspec.structs.replace(artefact.definition, environment=unwrap(artefact.definition.environment))
    test = look_for_failure(test, artefact.failure)
    scheduled = validate_test(with_schedule(test, artefact.schedule), runs_own_code=True)
    if artefact.scenario:
        test = validate_test(with_scenario(test, artefact.scenario), runs_own_code=True)
    if test.scenario:
        return msgspec.structs.replace(
            fix_tuning(test), time_limit_s=max(test.time_limit_s, MIN_TIME_LIMIT_S), drop_data=UNSET
        )
    if test.operations is not None or any(fault_type(window.fault).is_triggered for window in artefact.schedule):
        return msgspec.structs.replace(scheduled, fail_fast=True)
    scenario = read_recording(test, artefact.schedule, run).to_replay().to_scenario()
    return validate_test(
        msgspec.structs.replace(with_scenario(fix_tuning(test), scenario), fail_fast=True), runs_own_code=True
    )


def require_new_file(pytest: Path) -> None:
    """Raise `UsageError` if the test file already exists or its directory does not."""
    if os.path.lexists(pytest) or not pytest.parent.is_dir():
        raise UsageError(f"--pytest {pytest}: name a new file in an existing directory")


def write_test(pytest: Path, text: str) -> str:
    """Write a new test file, and return how to run it. Raises `UsageError`."""
    try:
        with pytest.open("x", encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        raise UsageError(f"--pytest {pytest}: {error.strerror}; name a new file in an existing directory") from error
    return f"wrote {pytest}; run it with: pytest {escape.shell(_format_path_argument(pytest))}"


def _format_path_argument(path: Path) -> str:
    """Return the path in a form that cannot be mistaken for a command-line option."""
    return f"./{path}" if str(path).startswith("-") else str(path)
