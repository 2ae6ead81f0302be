"""Run a command on a real node through its agent, and report a setup command that has failed."""

from __future__ import annotations

import secrets
from collections.abc import Mapping

import msgspec

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.agent.processes.exec_supervisor import CommandResult
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.rpc import AgentCall
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.location import describe_failure, describe_status
from splitbrain.harness.nodes.runtime import Runtime
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.nodes.variables import add_passed_variables

_POLL_S = (0.005, 0.1)
"""The shortest and the longest time between two requests for the result of a command."""

MARGIN_S = 90.0
"""How much longer than its timeout a command may take to report, which includes reconnecting to the agent."""


async def execute(
    runtime: Runtime,
    call_agent: AgentCall,
    node: Node,
    command: list[str],
    variables: Mapping[str, str],
    stdin: str,
    timeout_s: float,
) -> CommandResult:
    """Run a command on the node, at most once. Polls for the result, so that the agent can serve other requests."""
    name = secrets.token_hex(8)
    variables = add_passed_variables(variables)
    await call_agent(
        node, "start_command", name=name, command=command, variables=variables, stdin=stdin, timeout_s=timeout_s
    )
    shortest_s, longest_s = _POLL_S
    began_ns = runtime.now_ns()
    while (reply := await call_agent(node, "command_result", name=name)) is None:
        waited_s = (runtime.now_ns() - began_ns) / 1e9
        if waited_s > timeout_s + scale_to_load(MARGIN_S / 2):
            raise EnvironmentFailure(f"{node}: {command[0]} could not be killed after its timeout")
        await runtime.sleep(min(longest_s, shortest_s + waited_s / 10))
    await call_agent(node, "discard_command", name=name)
    return msgspec.convert(reply, CommandResult)


def require_setup_success(node: Node, command: list[str], result: CommandResult, timeout_s: float) -> None:
    """Raise `EnvironmentFailure` if a setup command has failed, or has not finished within the startup timeout."""
    status, stdout, stderr = result
    if status != 0:
        too_slow = f"did not finish within {timeout_s:g} s ({describe_setting('startup_timeout')})"
        outcome = too_slow if status is None else describe_status(status)
        failure = describe_failure(command, outcome, stdout, stderr)
        raise EnvironmentFailure(f"{node}: the setup command {failure}")
