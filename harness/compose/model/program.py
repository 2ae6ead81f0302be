"""Find and call the Compose program: `docker compose`, or the standalone `docker-compose`."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from splitbrain.harness.agent.deadline import Deadline, run_patiently, scale_to_load
from splitbrain.harness.environments.real.tasks import wait_for_result
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.proxies import read_user_variables
from splitbrain.harness.nodes.tether import kill_group, tether
from splitbrain.harness.safety.escape import short

Model = dict[str, Any]
"""A project, or a part of one, as Compose resolves it: in the long syntax, with all variables and paths expanded."""

_QUERY_TIMEOUT_S = 60.0


class ComposeFailure(EnvironmentFailure):
    """An error of the Compose program. The message has the last line of its `output`."""

    def __init__(self, action: str, output: str) -> None:
        super().__init__(f"{action}: {_find_last_line(output)}")
        self.output = output


@cache
def find_program() -> tuple[str, ...]:
    """Return the command that starts Compose. Raises `UsageError` if there is none, or only version 1."""
    # Every entry of PATH is searched, because version 1 may precede a later one.
    standalone = [shutil.which("docker-compose", path=directory) for directory in os.get_exec_path()]
    candidates: list[tuple[str, ...]] = [("docker", "compose")]
    candidates += [(path,) for path in standalone if path]

    problem = "Docker Compose is not installed"
    for command in candidates:
        reply = _query([*command, "version", "--short"])
        if reply.status != 0:
            continue
        if not reply.output.startswith(("1.", "v1.")):
            return command
        problem = f"{command[0]} is Docker Compose {short(reply.output.strip())}"
    raise UsageError(f"{problem}: install version 2 or later, as `docker compose` or `docker-compose`")


def read_model(files: Sequence[Path], services: Sequence[str] = (), profiles: Sequence[str] = ()) -> Model:
    """Return the merged project in the files, or these services with all that they need. Raises `UsageError`."""
    options = [f"--file={file}" for file in files]
    options += [f"--profile={profile}" for profile in profiles]
    command = [*find_program(), *options, "config", *services]
    parse: Callable[[str], Model] = json.loads
    reply = _query([*command, "--format=json"])
    if reply.status != 0 and "SSHKey" in reply.errors:  # Compose can print the path of a key only as YAML
        from ruamel.yaml import YAML

        reply = _query(command)
        parse = YAML(typ="safe").load
    if reply.status != 0:
        raise UsageError(f"Compose cannot read {' with '.join(map(str, files))}: {_find_last_line(reply.errors)}")

    unescaped = reply.output.replace("$$", "$")
    model: Model = {"services": {}, **parse(unescaped)}
    for service in model["services"].values():
        _repair(service)
    return model


def _repair(service: Model) -> None:
    """Rewrite the values that Compose prints in a form that it does not read."""
    for name, limit in service.get("ulimits", {}).items():
        if isinstance(limit, dict):
            service["ulimits"][name] = {"soft": 0, "hard": 0, **limit}
    for name, devices in service.get("blkio_config", {}).items():
        if isinstance(devices, list):
            service["blkio_config"][name] = [{key.lower(): value for key, value in item.items()} for item in devices]
    if "memswap_limit" in service:
        service["memswap_limit"] = int(service["memswap_limit"])
    if "ssh" in service.get("build", {}):
        service["build"]["ssh"] = [key.replace(": ", "=", 1) for key in service["build"]["ssh"]]


async def call(
    name: str,
    model: Model,
    directory: Path,
    arguments: Sequence[str],
    variables: Mapping[str, str],
    timeout_s: float,
    grace_s: float = 0,
) -> None:
    """Run a command of Compose on the project with this name and model. Raises `EnvironmentFailure`.

    `variables` are all those of Compose itself. If the caller is cancelled, Compose gets `grace_s` to finish. The model
    may have secrets, so no file gets it.
    """
    options = ["--ansi", "never", "--project-name", name, "--project-directory", str(directory), "--file", "-"]
    command, keywords = tether([*find_program(), *options, *arguments])
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, env=variables, **keywords
    )
    escaped = json.dumps(model).replace("$", "$$")  # or Compose would expand variables a second time
    finished = asyncio.create_task(process.communicate(escaped.encode()))
    deadline = Deadline(timeout_s)  # its process shows no progress, because the engine does the work
    try:
        await wait_for_result(finished, deadline)
    except TimeoutError:
        raise EnvironmentFailure(f"compose {arguments[0]} did not finish within {deadline.missed_s:g} s") from None
    except asyncio.CancelledError:
        await asyncio.wait([finished], timeout=scale_to_load(grace_s))
        raise
    finally:
        kill_group(process.pid)
        await asyncio.wait([finished], timeout=_QUERY_TIMEOUT_S)
    if process.returncode != 0:
        output, _ = finished.result()
        raise ComposeFailure(f"compose {arguments[0]}", output.decode(errors="replace"))


class _Reply(NamedTuple):
    """The result of a command. `status` is None if it could not be started, or did not finish."""

    status: int | None
    output: str
    errors: str


def _query(command: Sequence[str]) -> _Reply:
    try:
        done = run_patiently(command, _QUERY_TIMEOUT_S, encoding="utf-8", env=read_user_variables())
    except (OSError, subprocess.TimeoutExpired) as error:
        return _Reply(None, "", str(error))
    return _Reply(done.returncode, done.stdout, done.stderr)


def _find_last_line(output: str) -> str:
    return short(output.strip().rpartition("\n")[2].strip() or "no output", 400)
