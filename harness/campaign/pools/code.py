"""Identify the code that a cell tests, so that a campaign can tell whether a worker has the same.

That code is the adapter, the workload, their programs, and the files beside them that they load. The build contexts of
a Compose project are not compared.
"""

from __future__ import annotations

import json
import os
import re
import site
import sys
from functools import cache
from inspect import getfile
from pathlib import Path

from splitbrain.harness.agent.deadline import run_patiently
from splitbrain.harness.errors import UsageError
from splitbrain.harness.stored_runs.jobs import Cell
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.description import record_opened_files
from splitbrain.harness.systems.program import digest_files, find_program_files, list_programs
from splitbrain.harness.systems.support import find_client_command
from splitbrain.harness.version import VERSION
from splitbrain.harness.workloads import WORKLOADS


@cache
def identify_code(campaign: str, cell: Cell) -> set[tuple[str, str]]:
    """Return the name and the checksum of each file that `_list_code` finds, once per campaign. Raises `UsageError`."""
    if cell.system in SYSTEMS and (cell.workload or "register") in WORKLOADS and not cell.client:
        return {("splitbrain", VERSION)}
    # A new process, because a worker outlives campaigns and would keep the modules that it has imported.
    command = [sys.executable, "-P", "-m", __name__, cell.system, cell.workload or "register", cell.client or ""]
    done = run_patiently(command, 300, text=True)
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2]
        raise UsageError(last_line.split(": ", 1)[-1])  # a traceback ends with `ExceptionClass: message`
    digests = json.loads(done.stdout.splitlines()[-1])
    return {("splitbrain", VERSION), *((Path(path).name, digest) for path, digest in digests.items())}


def _list_code(system: str, workload: str, client: str) -> list[str]:
    """Return the user's code, its programs, and the files beside it that it reads to describe the nodes."""
    opened = record_opened_files(include_writable=True)
    adapter = SYSTEMS.find(system)
    classes = [adapter, WORKLOADS.find(workload)]
    code = [system, *(getfile(cls) for cls in classes if not cls.__module__.startswith("splitbrain."))]
    homes = {Path.cwd(), *(Path(file).resolve().parent for file in code)} - {Path("/")}

    if system not in SYSTEMS:
        _, programs = list_programs(adapter)
        code += programs
    if command := find_client_command(adapter, client):
        code += find_program_files(command.words, command.directory or "")

    read = [_find_source(path) for path in opened]
    installed = {Path(os.__file__).parent, Path(__file__).parents[3], *map(Path, site.getsitepackages())}
    for path in read:
        parents = set(path.parents)
        if parents & homes and not parents & installed:
            code.append(str(path))
    return code


def _find_source(path: str | Path) -> Path:
    """Return the absolute path, with `kv.py` in place of bytecode such as `__pycache__/kv.cpython-311.pyc`."""
    return Path(re.sub(r"__pycache__/([^.]+).*", r"\1.py", str(path))).absolute()


if __name__ == "__main__":
    sys.stdout.write("\n" + json.dumps(digest_files(_list_code(*sys.argv[1:]))))
