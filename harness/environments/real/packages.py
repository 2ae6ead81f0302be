"""The Python packages that a node's machine needs, taken from this machine so that no registry is needed.

raft_impl and the agent are copied as they are installed here. msgspec has compiled parts: it is copied if the node's
Python can load them, and otherwise downloaded for that Python.
"""

from __future__ import annotations

import shutil
import sys
import sysconfig
from collections.abc import Iterable, Mapping
from importlib.metadata import files, version
from importlib.util import find_spec
from pathlib import Path

from splitbrain.harness.environments.real.tasks import run_program
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import UsageError

_NODE_PACKAGES = ("raft_impl", "harness/agent")
_LIBRARY = "msgspec"
_DOWNLOAD_DEADLINE_S = 120.0


def node_sources() -> Mapping[str, bytes]:
    """Return the source files of raft_impl and the agent, with the packages that contain them: path -> content."""
    root = Path(__file__).parents[3]
    parents = [root / "__init__.py", root / "harness" / "__init__.py"]
    packages = [path for folder in _NODE_PACKAGES for path in (root / folder).rglob("*.py")]
    return _read_files(root.parent, [*parents, *packages])


def msgspec_requirement() -> str:
    """Return a requirement for the installed version of msgspec, such as msgspec==0.20.0."""
    return f"{_LIBRARY}=={version(_LIBRARY)}"


async def fetch_msgspec(abi: str) -> Mapping[str, bytes]:
    """Return the files of msgspec for a Python with that ABI, such as cpython-311-x86_64-linux-gnu: path -> content.

    They are copied from this Python if it has that ABI, and otherwise downloaded with pip or uv.
    """
    if abi == sysconfig.get_config_var("SOABI"):
        installed = [path for path in files(_LIBRARY) or [] if ".." not in path.parts and path.suffix != ".pyc"]
        return {str(path): Path(str(path.locate())).read_bytes() for path in installed}
    with scratch_directory() as root:
        await run_program(*_download_command(abi, str(root)), deadline_s=_DOWNLOAD_DEADLINE_S)
        return _read_files(root, (path for path in root.rglob("*") if path.suffix != ".pyc"))


def _download_command(abi: str, directory: str) -> list[str]:
    """Return the command that unpacks the wheel for `abi` into `directory`."""
    _, digits, machine, *_ = abi.split("-")
    python = f"{digits[0]}.{digits[1:]}"
    common = ["install", "--target", directory, "--no-deps", "--only-binary=:all:", "--python-version", python]
    if find_spec("pip"):
        platforms = [f"--platform=manylinux_2_{minor}_{machine}" for minor in (28, 17)]
        return [sys.executable, "-m", "pip", *common, "--implementation=cp", *platforms, msgspec_requirement()]
    if shutil.which("uv"):
        return ["uv", "pip", *common, "--python-platform", f"{machine}-manylinux_2_28", msgspec_requirement()]
    raise UsageError(
        f"the nodes have Python {python}, and fetching {msgspec_requirement()} for it needs pip or uv here: "
        f"install either, or use nodes with Python {sys.version_info.major}.{sys.version_info.minor}"
    )


def _read_files(root: Path, paths: Iterable[Path]) -> Mapping[str, bytes]:
    """Return the content of each file by its path relative to `root`."""
    return {path.relative_to(root).as_posix(): path.read_bytes() for path in sorted(paths) if path.is_file()}
