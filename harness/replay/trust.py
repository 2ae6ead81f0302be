"""A record is untrusted: replay its code, hosts and sensitive settings only if the user specifies them again."""

from __future__ import annotations

import shlex
from collections.abc import Mapping

import msgspec

from splitbrain.harness.definition import options
from splitbrain.harness.definition.command_lines import sensitive_settings, user_code_flags
from splitbrain.harness.definition.options import hide_option
from splitbrain.harness.definition.secret_options import conceal_client
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments import AUTO
from splitbrain.harness.environments.hosts import EXISTING_HOST_ENVIRONMENTS
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import shell


def with_code(test: Test, system: str | None = None, workload: str | None = None) -> Test:
    """Return the test with its system and workload replaced by those given.

    Raises `UsageError` if the recorded test names code outside the installed packages that is not replaced. Records are
    untrusted, so such code runs only if the user names it.
    """
    if missing := user_code_flags("" if system else test.system, "" if workload else test.workload):
        raise UsageError(f"the recorded test runs custom code; if you trust that, add {' '.join(missing)}")
    return msgspec.structs.replace(test, system=system or test.system, workload=workload or test.workload)


def with_hosts(test: Test, env: str | None, hosts: str | None) -> Test:
    """Return the test with these hosts, if its environment uses existing machines.

    Raises `UsageError` if `hosts` is None. Records are untrusted, and faults would hit the machines that they name.
    """
    if (env or test.environment) not in EXISTING_HOST_ENVIRONMENTS:
        return test
    if hosts is None:
        recorded_hosts = shell(test.hosts or "FILE")
        raise UsageError(
            f"the recorded test injects faults into existing machines; if they are yours, add --hosts {recorded_hosts}"
        )
    return msgspec.structs.replace(test, hosts=hosts)


def with_sensitive_settings(test: Test, env: str | None, values: Mapping[str, object]) -> Test:
    """Return the test with the user's `SENSITIVE_SETTINGS`. Raises `UsageError` if a recorded one is missing."""
    settings = {name: value for name, value in values.items() if value != options.OPTIONS[name].default}
    stays = env in (None, AUTO, test.environment)
    recorded = {
        name: value
        for name, value in sensitive_settings(test).items()
        if stays or not options.OPTIONS[name].environments
    }
    if missing := {name: value for name, value in recorded.items() if name not in settings}:
        flags = shlex.join(options.to_arguments({name: hide_option(name, value) for name, value in missing.items()}))
        raise UsageError(f"the recorded test has security-sensitive settings; if you trust them, add {flags}")
    if client := settings.get("client"):
        settings["client"] = conceal_client(str(client))
    return msgspec.structs.replace(test, **settings)
