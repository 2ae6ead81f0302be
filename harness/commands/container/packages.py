"""The Python packages of the image: this installation of splitbrain, and its libraries in the versions that are here.

A library is copied from this machine, unless it has compiled parts that the image's Python cannot load. Then pip or uv
downloads the same version on this machine. So the user's index settings apply, and no credential reaches the build.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import splitbrain
from splitbrain.harness.commands.container.client import run_program
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.version import VERSION

_OPTIONAL_LIBRARIES = ("greenlet", "kazoo", "matplotlib", "nats-py", "pytest")
"""Those of the extras that are of use in the container. The image has each if this Python has it."""
_COMPILED_SUFFIXES = frozenset({".so", ".dylib", ".pyd"})
_OLDEST_GLIBC_MINOR = 17
_DOWNLOAD_TIMEOUT_S = 600

Files = Mapping[str, bytes]
"""The content of each file, by its path relative to `site-packages`."""


class Interpreter(NamedTuple):
    """The Python of an image. `abi` is such as `cpython-311-aarch64-linux-gnu`, and `glibc` such as `2.36`."""

    version: str
    abi: str
    machine: str
    glibc: str


def read_splitbrain() -> Files:
    """Return the files of the running splitbrain as a wheel would install them, also if it runs from a checkout."""
    package = Path(splitbrain.__file__).parent
    paths = []
    for parent, directories, names in os.walk(package, followlinks=True):  # a checkout links to its three packages
        directories[:] = [name for name in directories if name != "__pycache__"]
        paths += [Path(parent, name) for name in names]
    files = dict(_read_files(package.parent, paths))
    files["splitbrain/harness/VERSION"] = VERSION.encode()
    for name in ("METADATA", "entry_points.txt"):  # by which pytest finds the plugin
        files[f"splitbrain-0.dist-info/{name}"] = (metadata.distribution("splitbrain").read_text(name) or "").encode()
    return files


def list_libraries() -> list[metadata.Distribution]:
    """Return the installed libraries that splitbrain needs in the container, with all that they need in turn."""
    libraries: dict[str, metadata.Distribution] = {}
    pending = [*_list_requirements(metadata.distribution("splitbrain")), *_OPTIONAL_LIBRARIES]
    while pending:
        try:
            library = metadata.distribution(pending.pop())
        except metadata.PackageNotFoundError:  # it is optional, or for another platform
            continue
        if library.name not in libraries:
            libraries[library.name] = library
            pending += _list_requirements(library)
    return [libraries[name] for name in sorted(libraries)]


def _list_requirements(library: metadata.Distribution) -> list[str]:
    """Return the names of what the library needs, without its extras."""
    required = [text for text in library.requires or () if not re.search(r";.*\bextra\b", text)]
    return [re.split(r"[^\w.-]", text, maxsplit=1)[0] for text in required]


def format_requirement(library: metadata.Distribution) -> str:
    return f"{library.name}=={library.version}"


def fetch_libraries(
    libraries: Sequence[metadata.Distribution], python: Interpreter, say: Callable[[str], None]
) -> Files:
    """Return the files of the libraries for that Python. Raises `UsageError` if a download fails."""
    files: dict[str, bytes] = {}
    missing = []
    for library in libraries:
        if _can_copy(library, python):
            paths = [Path(str(path.locate())) for path in library.files or () if ".." not in path.parts]
            files |= _read_files(Path(str(library.locate_file(""))), paths)
        else:
            missing.append(format_requirement(library))
    return {**files, **_download(missing, python, say)} if missing else files


def _can_copy(library: metadata.Distribution, python: Interpreter) -> bool:
    if library.read_text("RECORD") is None:  # as in the packages of Debian and Homebrew
        return False
    is_compiled = any(path.suffix in _COMPILED_SUFFIXES for path in library.files or ())
    return not is_compiled or (sys.platform == "linux" and python.abi == sysconfig.get_config_var("SOABI"))


def _download(requirements: Sequence[str], python: Interpreter, say: Callable[[str], None]) -> Files:
    task = f"downloading {', '.join(requirements)} for Python {python.version} on Linux"
    say(task)
    with tempfile.TemporaryDirectory() as directory:
        command = [*_choose_installer(python), "--target", directory, "--no-deps", "--only-binary=:all:", *requirements]
        try:
            run_program(command, "downloading", _DOWNLOAD_TIMEOUT_S, say)
        except EnvironmentFailure as failure:
            advice = "check that pip reaches its index, and that the base image has a Python for which there are wheels"
            raise UsageError(f"{failure}; {advice}") from failure
        return _read_files(Path(directory), Path(directory).rglob("*"))


def _choose_installer(python: Interpreter) -> list[str]:
    """Return the beginning of a command that installs wheels for that Python."""
    install = ["install", "--python-version", python.version]
    if find_spec("pip"):
        minors = range(int(python.glibc.split(".")[1]), _OLDEST_GLIBC_MINOR - 1, -1)
        tags = [*(f"manylinux_2_{minor}" for minor in minors), "manylinux2014"]
        platforms = [f"--platform={tag}_{python.machine}" for tag in tags]
        return [sys.executable, "-m", "pip", *install, "--no-input", "--no-compile", "--implementation=cp", *platforms]
    if shutil.which("uv"):
        platform = f"{python.machine}-manylinux_2_28"
        return ["uv", "pip", *install, "--python", sys.executable, "--python-platform", platform]
    raise UsageError("fetching splitbrain's libraries for Linux needs pip or uv here: install either")


def _read_files(root: Path, paths: Iterable[Path]) -> Files:
    wanted = (path for path in paths if path.suffix != ".pyc" and path.is_file())
    return {path.relative_to(root).as_posix(): path.read_bytes() for path in wanted}
