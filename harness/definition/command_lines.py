"""Build the command line that replays a recorded test, including the options that a record may not supply."""

from __future__ import annotations

from typing import Protocol

from splitbrain.harness.definition import options
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.safety.escape import shell
from splitbrain.harness.systems import SYSTEMS, find_system_flag
from splitbrain.harness.workloads import WORKLOADS


class RecordedTest(Protocol):
    """The fields of a recorded test that the user must confirm before a replay, besides its `SENSITIVE_SETTINGS`."""

    @property
    def system(self) -> str: ...
    @property
    def workload(self) -> str: ...
    @property
    def hosts(self) -> str | None: ...


SENSITIVE_SETTINGS = tuple(name for name, option in options.OPTIONS.items() if option.is_sensitive)
"""The settings that no record may supply: the image that runs as root, the subnet, SSH trust and the client."""


def sensitive_settings(test: RecordedTest | options.Settings) -> dict[str, object]:
    """Return the test's `SENSITIVE_SETTINGS` that differ from their defaults."""
    values = {name: getattr(test, name) for name in SENSITIVE_SETTINGS}
    return {name: value for name, value in values.items() if value and value != options.OPTIONS[name].default}


def user_code_flags(system: str, workload: str) -> list[str]:
    """Return the shell-quoted `--system` and `--workload` flags for code outside the installed packages, if any."""
    flags = []
    if SYSTEMS.is_user_code(system):
        flags.append(f"{find_system_flag(system)} {shell(system)}")
    if WORKLOADS.is_user_code(workload):
        flags.append(f"--workload {shell(workload)}")
    return flags


def list_confirmations(test: RecordedTest) -> list[str]:
    """Return the shell-quoted flags for the test's user code, hosts and sensitive settings.

    A command that runs a record must spell these out, since it does not take them from the record.
    """
    host_flags = [] if test.hosts is None else [f"--hosts {shell(test.hosts)}"]
    values = {name: hide_option(name, each) for name, each in sensitive_settings(test).items()}
    settings = map(shell, options.to_arguments(values))
    return [*user_code_flags(test.system, test.workload), *host_flags, *settings]


def replay_command(recorded: str, test: RecordedTest) -> str:
    """Return the command that replays a run or an artefact of the test."""
    return " ".join(["splitbrain replay", shell(recorded), *list_confirmations(test)])


def bug_report_command(run: str, test: RecordedTest, environment: str) -> str:
    """Return the command that writes a bug report on a run of the test."""
    flags = user_code_flags(test.system, test.workload)
    if client := sensitive_settings(test).get("client"):
        flags.append(f"--client {shell(hide_option('client', str(client)))}")
    if environment == "local":
        flags.append("--verify")
    return " ".join(["splitbrain export", shell(run), "--bug-report bug-report", *flags])


def scenario_command(file: str, test: RecordedTest) -> str:
    """Return the command that runs a scenario file that was written for the test."""
    return " ".join(["splitbrain run --scenario", shell(file), *list_confirmations(test)])
