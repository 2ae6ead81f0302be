"""Run the adapters of `gateway.py`."""

import json
import shlex
import shutil

from support import SUPPORT
from support.processes.local_commands import run_command

ADAPTER = f"{SUPPORT / 'defects' / 'gateway.py'}:Gateway"


def declare(directory, *lines):
    """Return an adapter like `Gateway` with other attributes."""
    for name in ("gateway.py", "gateway_programs.py"):
        shutil.copy(SUPPORT / "defects" / name, directory)
    with (directory / "gateway.py").open("a") as file:
        file.write("\n\nclass Other(Gateway):\n" + "".join(f"    {line}\n" for line in lines))
    return f"{directory / 'gateway.py'}:Other"


def start(directory, adapter, options):
    system = adapter if "/" in adapter else f"{SUPPORT / 'defects' / 'gateway.py'}:{adapter}"
    fixed = ["--env", "local", "--nodes", "1", "--rate", "50", "--seed", "1", "--directory", "run"]
    return run_command(directory, "run", "--system", system, *fixed, *shlex.split(options))


def run(directory, adapter, options):
    done = start(directory, adapter, options)
    assert done.returncode < 3, done.stdout + done.stderr
    return json.loads((directory / "run" / "results.json").read_text())
