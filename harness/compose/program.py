"""Find and call the Compose program: `docker compose`, or the standalone `docker-compose`."""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any

from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.escape import short
from splitbrain.harness.tether import kill_group, tether

Model = dict[str, Any]
"""A project, or a part of one, as Compose resolves it: in the long syntax, with all variables and paths expanded."""

_QUERY_TIMEOUT_S = 60.0


class ComposeFailure(EnvironmentFailure):
    """Compose has failed. The message has the last line of its `output`."""

    def __init__(self, action: str, output: str) -> None:
        super().__init__(f"{action}: {_find_last_line(output)}")
        self.output = output


@cache
def find_program() -> tuple[str, ...]:
    """Return the command that starts Compose. Raises `UsageError` if there is none, or only version 1."""
    standalone = filter(None, (shutil.which("docker-compose", path=directory) for directory in os.get_exec_path()))
    problem = "Docker Compose is not installed"
    for command in [("docker", "compose"), *((path,) for path in standalone)]:
        status, version, _ = _query([*command, "version", "--short"])
        if status == 0 and not re.match(r"v?1\.", version):
            return command
        if status == 0:
            problem = f"{command[0]} is Docker Compose {short(version.strip())}"
    raise UsageError(f"{problem}: install version 2 or later, as `docker compose` or `docker-compose`")


def read_model(file: Path, services: Sequence[str] = ()) -> Model:
    """Return the project in the file, or these services with all that they need. Raises `UsageError`."""
    status, text, errors = _query([*find_program(), "-f", str(file), "config", "--format", "json", *services])
    if status != 0:
        raise UsageError(f"Compose cannot read {file}: {_find_last_line(errors)}")
    model: Model = json.loads(text.replace("$$", "$"))
    return model


async def call(
    name: str, model: Model, directory: Path, arguments: Sequence[str], timeout_s: float, grace_s: float = 0
) -> None:
    """Run a command of Compose on the project with this name and model. Raises `EnvironmentFailure`.

    If the caller is cancelled, Compose gets `grace_s` to finish. The model may have secrets, so no file gets it.
    """
    options = ["--ansi", "never", "--project-name", name, "--project-directory", str(directory), "--file", "-"]
    command, keywords = tether([*find_program(), *options, *arguments])
    process = await asyncio.create_subprocess_exec(
        *command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **keywords
    )
    finished = asyncio.create_task(process.communicate(json.dumps(model).replace("$", "$$").encode()))
    try:
        is_late = not (await asyncio.wait([finished], timeout=timeout_s))[0]
    except asyncio.CancelledError:
        await asyncio.wait([finished], timeout=grace_s)
        raise
    finally:
        kill_group(process.pid)
        await asyncio.wait([finished], timeout=_QUERY_TIMEOUT_S)
    if is_late:
        raise EnvironmentFailure(f"compose {arguments[0]} did not finish within {timeout_s:g} s")
    if process.returncode != 0:
        raise ComposeFailure(f"compose {arguments[0]}", finished.result()[0].decode(errors="replace"))


def _query(command: Sequence[str]) -> tuple[int | None, str, str]:
    """Return the exit status, or None if there is none, and the output and the errors."""
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", timeout=_QUERY_TIMEOUT_S
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return None, "", str(error)
    return done.returncode, done.stdout, done.stderr


def _find_last_line(output: str) -> str:
    return short(output.strip().rpartition("\n")[2].strip() or "no output", 400)
