"""The command `splitbrain`: its commands, and the exit code for each exception that ends one.

A command is a file in `harness.commands` and a line in `COMMANDS`. Only the command that is called is imported.
"""

from __future__ import annotations

import gc
import os
import signal
import sys
import threading
import warnings
from collections.abc import Callable
from importlib import import_module
from typing import NamedTuple

import click

from splitbrain.harness import exit_codes
from splitbrain.harness.commands.console.arguments import command_of
from splitbrain.harness.commands.console.streams import Streams
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.errors import (
    EnvironmentFailure,
    Interrupted,
    InterruptedElsewhere,
    UsageError,
    missing_package,
    needs_linux,
)

COMMANDS = {
    "run": ("run:run_command", "Run one test: inject faults while clients use a cluster, and check what they saw."),
    "try": ("try_system:try_command", "Try a class of your own: what is right about it, and what to change."),
    "check": ("check:check_command", "Check recorded histories from any source."),
    "campaign": ("campaign:campaign_command", "Run many tests: every combination of options, with many seeds."),
    "runs": ("runs:runs_command", "List the stored runs."),
    "show": ("runs:show_command", "Show one stored run."),
    "report": ("report:report_command", "Write an HTML report or an image of a run."),
    "serve": ("serve:serve_command", "Show the stored runs in a browser."),
    "gate": ("gate:gate_command", "Decide from stored runs whether a version is good enough."),
    "compare": ("compare:compare_command", "Compare the failures and figures of two campaigns."),
    "merge": ("merge:merge_command", "Merge the shards of a campaign."),
    "prune": ("prune:prune_command", "Remove old runs, so that the store stays within a budget."),
    "replay": ("replay:replay_command", "Re-run a recorded test and report whether the failure reproduces."),
    "shrink": ("shrink:shrink_command", "Reduce a failing run to the few faults and operations that matter."),
    "export": ("export:export_command", "Write a regression test for pytest from a run."),
    "doctor": ("doctor:doctor_command", "Show what this machine can run, and what is missing."),
    "nemesis": ("nemesis:nemesis_command", "List the faults."),
    "systems": ("listings:systems_command", "List the systems that can be tested."),
    "workloads": ("listings:workloads_command", "List the workloads: what clients do, and what is checked."),
    "mutants": ("listings:mutants_command", "List the known bugs that can be built into nodes."),
    "heal": ("heal:heal_command", "Clean up after killed harnesses."),
    "demo": ("demo:demo_command", "Test a correct Raft, then one with a known bug."),
}
"""By name: where each is, and the line about it in `splitbrain --help`."""

_COLLECT_AFTER = 1_000_000
"""How many new objects make Python look for cycles. There are few, and looking after 700 slows simulations down."""


def application(arguments: list[str]) -> click.Group:
    """Return the command line, in which only the command that the arguments call can be run.

    Raises `UsageError` if that command does not work on this platform.
    """
    called = next((word for word in arguments if not word.startswith("-")), None)
    if called in COMMANDS and called != "check" and (reason := needs_linux()):
        raise UsageError(f"`splitbrain {called}` {reason}; only `splitbrain check` and simulate() work here")
    return click.Group(
        "splitbrain",
        commands={
            name: command_of(load(place), name, summary) if name == called else click.Command(name, short_help=summary)
            for name, (place, summary) in COMMANDS.items()
        },
        callback=_require_command,
        invoke_without_command=True,
        params=[click.Option(["--version"], callback=_print_version, help="Print the version.", **_IMMEDIATE)],
        help="Break a replicated system on purpose, record what its clients saw, and decide whether that could have "
        "happened on a single correct copy.",
        epilog=f"Exit codes: {exit_codes.LEGEND}.",
    )


_IMMEDIATE: dict[str, bool] = {"is_flag": True, "is_eager": True, "expose_value": False}
"""Makes an option act as soon as it is read."""


def load(place: str) -> Callable[..., None]:
    """Import a command and return its function."""
    module, _, function = place.partition(":")
    command: Callable[..., None] = getattr(import_module(f"splitbrain.harness.commands.{module}"), function)
    return command


def _print_version(context: click.Context, parameter: click.Parameter, wanted: bool) -> None:
    if wanted:
        from splitbrain.harness.version import VERSION

        Terminal().lines([f"splitbrain {VERSION}"])
        context.exit()


def _require_command() -> None:
    if click.get_current_context().invoked_subcommand is None:
        raise UsageError("no command given, such as `splitbrain demo`; `splitbrain --help` lists them")


def main() -> None:
    """Run the command line and exit. SIGTERM and SIGHUP interrupt it like Ctrl-C, unless nohup had SIGHUP ignored."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    hangup = getattr(signal, "SIGHUP", None)  # Windows has none
    if hangup and signal.getsignal(hangup) is not signal.SIG_IGN:
        signal.signal(hangup, signal.default_int_handler)
    # A signal can fall between making a coroutine and starting it. Warnings in a user's own code are still shown.
    warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning, r"splitbrain\.harness\.")
    gc.set_threshold(_COLLECT_AFTER)
    streams = Streams()
    try:
        end = _end_of(sys.argv[1:])
    except KeyboardInterrupt:  # a second one, while the first was being reported
        end = _End(exit_codes.INTERRUPTED)
    for number in filter(None, (signal.SIGINT, signal.SIGTERM, hangup)):
        signal.signal(number, signal.SIG_IGN)  # the rest takes no time
    code = streams.finish(end.code, end.decided)
    if end.at_once or threading.active_count() > 1:  # of clients, which may hang, or log what comes after the verdict
        os._exit(code)
    gc.freeze()  # or Python would look for cycles among all objects once more before it exits
    sys.exit(code)


def call(arguments: list[str]) -> int:
    """Return the exit code of the command line."""
    return _end_of(arguments).code


class _End(NamedTuple):
    """How a command ended. `decided`: with a verdict. `at_once`: exit without waiting for threads, which may hang."""

    code: int
    decided: bool = False
    at_once: bool = False


def _bad_input() -> tuple[type[Exception], ...]:
    """Return the exceptions whose message says what was wrong with the input. Called only if something was raised."""
    from splitbrain.checkers.history.operation import HistoryError

    return click.ClickException, UsageError, HistoryError


def _end_of(arguments: list[str]) -> _End:
    """Run the command line and return how it ended. Exceptions become exit codes here and nowhere else."""
    terminal = Terminal()
    try:
        code = application(arguments)(arguments, prog_name="splitbrain", standalone_mode=False)
    except _bad_input() as error:
        terminal.error(error.format_message() if isinstance(error, click.ClickException) else str(error))
        return _End(exit_codes.BAD_INPUT)
    except EnvironmentFailure as failure:
        terminal.error(f"{failure}; nothing is proven")
        return _End(exit_codes.UNKNOWN)
    except Interrupted as interruption:
        terminal.error(f"interrupted; {interruption}")
        return _End(exit_codes.INTERRUPTED, at_once=True)
    except InterruptedElsewhere:
        return _End(exit_codes.INTERRUPTED)
    except (KeyboardInterrupt, click.Abort):
        code = exit_codes.INTERRUPTED
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the shell must see a crash and not a verdict
        if isinstance(error, ImportError) and (missing := missing_package(error)):
            terminal.error(missing)
            return _End(exit_codes.BAD_INPUT)
        terminal.crash(error)
        terminal.error("crashed; this is a bug in splitbrain, or a fault of this machine")
        return _End(exit_codes.CRASH)
    if code == exit_codes.INTERRUPTED:
        terminal.error("interrupted; everything it started has been stopped")
    # A command with a verdict raises `Exit`; so do --help and --version, which have none.
    return _End(code or 0, decided=code is not None and not {"--help", "--version"} & set(arguments))
