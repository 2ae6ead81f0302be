"""The entry point of `splitbrain`: dispatches to a command, and maps exceptions to exit codes.

Each command has a module in `harness.commands` and an entry in `COMMANDS`. Only the invoked command is imported.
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

from splitbrain.harness.commands.console.help import MAX_WIDTH, parse_description, write_introduction
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import build_command
from splitbrain.harness.commands.console.streams import Streams
from splitbrain.harness.errors import (
    BAD_INPUT,
    CRASH,
    INTERRUPTED,
    LEGEND,
    UNKNOWN,
    EnvironmentFailure,
    Interrupted,
    InterruptedElsewhere,
    UsageError,
    missing_package,
    needs_linux,
)

_COMMANDS_BY_TASK = {
    "Test a system": {
        "init": ("init:init_command", "Write an adapter, a campaign plan and a CI workflow to start from."),
        "try": ("try_system:try_command", "Smoke-test a system adapter."),
        "run": ("run:run_command", "Run a workload under faults, and check the history."),
        "check": ("check.command:check_command", "Check recorded histories from any source."),
        "demo": ("demo:demo_command", "Test a correct Raft, then one with a deliberate bug."),
        "container": ("container.command:container_command", "Run a command in a Linux container, as on macOS."),
    },
    "Run many tests": {
        "campaign": ("campaign:campaign_command", "Run every combination of options with many seeds."),
        "gate": ("gate:gate_command", "Decide whether a campaign passes, for use in CI."),
        "compare": ("compare:compare_command", "Compare the failures and performance of two campaigns."),
        "merge": ("merge:merge_command", "Merge the shards of a campaign."),
    },
    "Investigate a failure": {
        "show": ("show:show_command", "Show a stored run or campaign."),
        "report": ("report:report_command", "Write an HTML report or an image of a run."),
        "replay": ("replay:replay_command", "Re-run a recorded test and report whether the failure reproduces."),
        "shrink": ("shrink:shrink_command", "Reduce a failing run to a few faults and operations."),
        "export": ("export:export_command", "Export a failed run as a bug report or a pytest regression test."),
    },
    "Manage stored runs": {
        "runs": ("runs:runs_command", "List the stored runs."),
        "serve": ("serve:serve_command", "Browse the stored runs in a web interface."),
        "prune": ("prune:prune_command", "Remove old runs by age or total size."),
    },
    "List what is available": {
        "systems": ("listings:systems_command", "List the systems that can be tested."),
        "workloads": ("listings:workloads_command", "List the workloads and their checks."),
        "nemesis": ("nemesis:nemesis_command", "List the faults."),
        "mutants": ("listings:mutants_command", "List the deliberate bugs available in the built-in Raft."),
    },
    "Look after this machine": {
        "doctor": ("doctor:doctor_command", "Show what this machine can run, and what is missing."),
        "heal": ("heal:heal_command", "Undo the faults and remove the nodes left by killed runs."),
    },
}
COMMANDS = {name: entry for commands in _COMMANDS_BY_TASK.values() for name, entry in commands.items()}
"""For each command: its `module:function`, and its summary in `splitbrain --help`."""

_HELP = """Inject faults into a distributed system, record the history of client operations, and check that history for
linearizability and other consistency properties. `splitbrain COMMAND --help` describes a command.

    splitbrain demo --env sim
    splitbrain init kv
    splitbrain run --system kv_adapter.py --env local --nodes 3
    splitbrain check history.edn
"""

_GC_THRESHOLD = 1_000_000
"""Allocations between garbage collections. There are few cycles, and the default of 700 slows simulations down."""


class _Application(click.Group):
    """A group whose help begins with examples, and lists the commands by task instead of alphabetically."""

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        write_introduction(formatter, parse_description(self.help or ""))

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        width = max(map(len, COMMANDS))
        for task, commands in _COMMANDS_BY_TASK.items():
            with formatter.section(task):
                formatter.write_dl([(name.ljust(width), summary) for name, (_, summary) in commands.items()])


def build_application(arguments: list[str]) -> click.Group:
    """Return the click group. Only the command that `arguments` invoke is imported; the others are stubs for the help.

    Raises `UsageError` if that command does not work on this platform.
    """
    called = next((word for word in arguments if not word.startswith("-")), None)
    if called in COMMANDS:
        _require_platform(called)
    return _Application(
        "splitbrain",
        commands={
            name: _build_called_command(name) if name == called else click.Command(name, short_help=summary)
            for name, (_, summary) in COMMANDS.items()
        },
        callback=_require_command,
        invoke_without_command=True,
        params=[click.Option(["--version"], callback=_print_version, help="Print the version.", **_EAGER_FLAG)],
        context_settings={"max_content_width": MAX_WIDTH},
        help=_HELP,
        epilog=f"Exit codes: {LEGEND}.",
    )


def _require_platform(name: str) -> None:
    """Raise `UsageError` if the command does not work on this platform, and say how to run it all the same."""
    reason = needs_linux()
    if reason is None or name == "check":
        return
    if sys.platform == "win32":  # whose paths a Linux container cannot have
        raise UsageError(f"`splitbrain {name}` {reason}; run it in WSL 2, with `splitbrain container` if necessary")
    if name != "container":
        raise UsageError(f"`splitbrain {name}` {reason}; to run it with Docker, write `splitbrain container {name}`")


def _build_called_command(name: str) -> click.Command:
    location, summary = COMMANDS[name]
    command = build_command(load_command(location), name, summary)
    # The options after the first argument of `container` belong to the command that it runs.
    command.allow_interspersed_args = name != "container"
    return command


_EAGER_FLAG: dict[str, bool] = {"is_flag": True, "is_eager": True, "expose_value": False}
"""Makes an option act as soon as it is read."""


def load_command(location: str) -> Callable[..., None]:
    """Import a command and return its function."""
    module, _, function = location.partition(":")
    command: Callable[..., None] = getattr(import_module(f"splitbrain.harness.commands.{module}"), function)
    return command


def _print_version(context: click.Context, parameter: click.Parameter, is_requested: bool) -> None:
    if is_requested:
        from splitbrain.harness.version import VERSION

        Terminal().lines([f"splitbrain {VERSION}"])
        context.exit()


def _require_command() -> None:
    if click.get_current_context().invoked_subcommand is None:
        raise UsageError("no command given, such as `splitbrain demo`; `splitbrain --help` lists them")


def main() -> None:
    """Run the command line and exit. SIGTERM and SIGHUP interrupt it like Ctrl-C, unless nohup had SIGHUP ignored.

    If other threads are still running, the process exits without waiting for them.
    """
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if signal.getsignal(signal.SIGINT) is signal.SIG_DFL:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    hangup = getattr(signal, "SIGHUP", None)  # Windows has none
    if hangup and signal.getsignal(hangup) is not signal.SIG_IGN:
        signal.signal(hangup, signal.default_int_handler)
    # A signal can arrive between creating a coroutine and starting it. Warnings from user code are still shown.
    warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning, r"splitbrain\.harness\.")
    gc.set_threshold(_GC_THRESHOLD)
    streams = Streams()
    try:
        end = _run_command_line(sys.argv[1:])
    except KeyboardInterrupt:  # a second one, while the first was being reported
        end = _Exit(INTERRUPTED)
    for number in filter(None, (signal.SIGINT, signal.SIGTERM, hangup)):
        signal.signal(number, signal.SIG_IGN)  # the remaining steps are brief
    code = streams.finish(end.code, end.has_verdict)
    if end.immediately or threading.active_count() > 1:  # client threads may hang, or log after the verdict
        os._exit(code)
    gc.freeze()  # skip the final garbage collection at exit
    sys.exit(code)


def call(arguments: list[str]) -> int:
    """Run a command line in this process and return its exit code."""
    return _run_command_line(arguments).code


class _Exit(NamedTuple):
    """How a command ended. `immediately` means to exit without waiting for threads, which may hang."""

    code: int
    has_verdict: bool = False
    immediately: bool = False


def _load_bad_input_errors() -> tuple[type[Exception], ...]:
    """Return the exception types that report bad input. The import is deferred until an exception is raised."""
    from splitbrain.checkers.history.operation import HistoryError

    return click.ClickException, UsageError, HistoryError


def _run_command_line(arguments: list[str]) -> _Exit:
    """Run the command line and return how it ended. Exceptions are printed and become exit codes only here."""
    terminal = Terminal()
    try:
        code = build_application(arguments)(arguments, prog_name="splitbrain", standalone_mode=False)
    except _load_bad_input_errors() as error:
        terminal.error(error.format_message() if isinstance(error, click.ClickException) else str(error))
        return _Exit(BAD_INPUT)
    except EnvironmentFailure as failure:
        terminal.error(f"{failure}; nothing is proven")
        return _Exit(UNKNOWN)
    except Interrupted as interruption:
        terminal.error(f"interrupted; {interruption}")
        return _Exit(INTERRUPTED, immediately=True)
    except InterruptedElsewhere:
        return _Exit(INTERRUPTED)
    except (KeyboardInterrupt, click.Abort):
        code = INTERRUPTED
    except (Exception, SystemExit) as error:  # noqa: BLE001 - the shell must see a crash and not a verdict
        if isinstance(error, ImportError) and (missing := missing_package(error)):
            terminal.error(missing)
            return _Exit(BAD_INPUT)
        terminal.crash(error)
        terminal.error("crashed; this is a bug in splitbrain, or a problem with this machine")
        return _Exit(CRASH)
    if code == INTERRUPTED:
        terminal.error("interrupted; everything it started has been stopped")
    # A command with a verdict raises `Exit`; so do --help and --version, which have none.
    return _Exit(code or 0, has_verdict=code is not None and not {"--help", "--version"} & set(arguments))
