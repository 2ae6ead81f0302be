"""What is installed on a machine for a run, and how all of it is removed again.

    /var/tmp/splitbrain-1a2b3c4d/        (or in the machine's $TMPDIR) mode 0700, owned by the ssh user
        .splitbrain-owner                the directory's name and inode number, without which it is never removed
        venv/                            the machine's python3 with raft_impl, the agent and msgspec
        nodes/n1/                        data, log and trace of a node; owned by root

Every process of the run has SPLITBRAIN_DIRECTORY in its environment, so that it can be found even if the harness was
killed. Cleaning up is a shell script that is sent with the command and needs none of the uploaded files.

All commands run through `connection`.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.real.packages import fetch_msgspec, node_sources
from splitbrain.harness.environments.ssh.connection import SshConnection
from splitbrain.harness.errors import UsageError

_IMPORT_CHECK = "import msgspec, splitbrain.raft_impl, splitbrain.harness.agent"
"""The test that the installation works."""

_MIN_PYTHON = (3, 11)
_QUERY_PYTHON_SCRIPT = """
command -v python3 >/dev/null || exit 0
exec python3 -c 'import sys, sysconfig
print(*sys.version_info[:2], sysconfig.get_config_var("SOABI"), sys.executable)'
"""
# This mark differs from that of a `ScratchDirectory`. The directory has no lock, and would otherwise seem abandoned.
_CREATE_DIRECTORY_SCRIPT = """
mkdir -m 0700 -- "$1"
cd "$1"
echo "${1##*/}" $(ls -di .) >.splitbrain-owner || { rm -f .splitbrain-owner; rmdir -- "$1"; exit 1; }
"""
_CREATE_VENV_SCRIPT = """
"$1" -c 'import venv' 2>/dev/null || exit 0
"$1" -m venv --without-pip "$2"
exec "$3" -c 'import sysconfig; print(sysconfig.get_path("purelib"))'
"""
_CLEAN_SCRIPT = Path(__file__).with_name("clean.sh")
_CLEAN_DEADLINE_S = 600.0


async def run_directory(connection: SshConnection, token: str) -> str:
    """Return the path of the run's directory on that machine, without creating it. `token`: eight digits of the run."""
    parent = await connection.run("sh", "-c", 'printf %s "${TMPDIR:-/var/tmp}"')
    return f"{parent}/splitbrain-{token}"


def node_directory(directory: str, node: Node) -> str:
    """Return the directory of a node's files."""
    return f"{directory}/nodes/{node}"


def interpreter(directory: str) -> str:
    """Return the Python in which the packages are installed."""
    return f"{directory}/venv/bin/python"


def mark_command(directory: str, *command: str) -> tuple[str, ...]:
    """Return the command with the environment variable by which the run's processes are found."""
    return ("env", f"SPLITBRAIN_DIRECTORY={directory}", *command)


async def install(connection: SshConnection, directory: str) -> None:
    """Create the run's directory with everything that an agent and a node need. Call `gain_root` first.

    Raises `UsageError` if the machine's Python is unsuitable.
    """
    abi, python = await _query_python(connection)
    files = await package_files(abi)
    await create_directory(connection, directory)
    await connection.upload(files, await _make_venv(connection, python, directory), python)
    await connection.run(*mark_command(directory, interpreter(directory), "-P", "-c", _IMPORT_CHECK), as_root=True)


async def create_directory(connection: SshConnection, directory: str) -> None:
    """Create the run's directory with the mark that `clean` requires. Raises `EnvironmentFailure` if it exists."""
    await connection.run("sh", "-euc", _CREATE_DIRECTORY_SCRIPT, "sh", directory)


async def _make_venv(connection: SshConnection, python: str, directory: str) -> str:
    """Create the virtual environment, without pip, and return its directory for packages.

    Raises `UsageError` if that Python lacks the module venv.
    """
    command = ("sh", "-euc", _CREATE_VENV_SCRIPT, "sh", python, f"{directory}/venv", interpreter(directory))
    packages = await connection.run(*command)
    if not packages:
        raise UsageError(f"{connection.host.node}: {python} has no module venv: install the package python3-venv there")
    return packages


async def package_files(abi: str) -> Mapping[str, bytes]:
    """Return the packages for a Python with that ABI, such as cpython-311-x86_64-linux-gnu: path -> content."""
    return {**node_sources(), **await fetch_msgspec(abi)}


async def _query_python(connection: SshConnection) -> tuple[str, str]:
    """Return the ABI and the path of root's python3. Raises `UsageError` if it is missing or too old."""
    output = await connection.run("sh", "-c", _QUERY_PYTHON_SCRIPT, as_root=True)
    needed = f"{connection.host.node}: needs python3 {_MIN_PYTHON[0]}.{_MIN_PYTHON[1]} or newer"
    if not output:
        raise UsageError(f"{needed}, but has none: install the package python3")
    major, minor, abi, python = output.splitlines()[-1].split(" ", 3)
    if (int(major), int(minor)) < _MIN_PYTHON:
        raise UsageError(f"{needed}, but has {major}.{minor}")
    return abi, python


async def clean(connection: SshConnection, directory: str, prefix: str) -> list[str]:
    """Remove the run's processes, mounts, directory, and the chains that begin with `prefix`, such as SB-1a2b3c4d-.

    A systemd unit of the run is started or stopped, to restore its initial state. Return a line for each change, and
    none the second time. Call `gain_root` first.
    """
    script = _CLEAN_SCRIPT.read_bytes()
    command = ("sh", "-s", directory, prefix)
    return (await connection.run(*command, stdin=script, deadline_s=_CLEAN_DEADLINE_S, as_root=True)).splitlines()
