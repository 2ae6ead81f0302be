"""Find what a test needs in the guest, by asking its adapter about an imaginary cluster.

That happens in a new process: what this one has imported must not count, and the adapter may remember being asked.
"""

from __future__ import annotations

import glob
import grp
import os
import pwd
import re
import shutil
import site
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from inspect import getfile
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.agent.libfaketime import find_library
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.clock_modes import LIBFAKETIME
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import UsageError
from splitbrain.harness.registry import OpenRegistry
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.description import NodeDescription, describe_nodes, record_opened_files
from splitbrain.harness.vm.contents import Contents, walk
from splitbrain.harness.vm.imports import find_interpreter
from splitbrain.harness.vm.tools import SYSTEM_PATH
from splitbrain.harness.workloads import WORKLOADS

_BASE_PROGRAMS = (
    *("sh", "bash", "env", "mount", "unshare", "nsenter", "cp", "tar", "mke2fs", "ldconfig"),
    *("awk", "cat", "chown", "date", "getconf", "locale", "mkdir", "rm", "sleep", "which"),
    *(f"ip{version}tables{verb}" for version in ("", "6") for verb in ("", "-save", "-restore")),
)
_BASE_PACKAGES = ("coreutils", "diffutils", "findutils", "grep", "gzip", "hostname", "sed", "util-linux")
"""Scripts use these without declaring it."""
_BASE_FILES = (
    *("/bin/sh", "/etc/protocols", "/etc/ld.so.conf*", "/usr/lib/locale/C.utf8"),
    *(f"{lib}/{name}" for lib in ("/usr/lib*", "/usr/lib/x86_64-*") for name in ("xtables", "libgcc_s.so.1")),
)
_SESSION_VARIABLES = r"_|(OLD)?PWD|HOME|USER|LOGNAME|HOSTNAME|SHELL|SHLVL|TERM|TMPDIR|LANG|SPLITBRAIN_\w+|PYTEST_\w+"
_SEARCH_PATHS = ("PYTHONPATH", "LD_LIBRARY_PATH")
_TIMEOUT_S = 300.0


class Needs(msgspec.Struct, frozen=True):
    """See `Contents`. The harness starts in `directory`. It gets the `search_paths`, and `variables` of the shell."""

    paths: list[str]
    generated: dict[str, str]
    named: list[tuple[str, str]]
    """The name by which each is called, and its real path."""
    pythons: list[str]
    search_paths: dict[str, str]
    variables: dict[str, str]
    directory: str = "/"


def normalize(test: Test) -> Test:
    """Return the test as the guest gets it: the same whether it was typed, in any directory, or read from a file."""
    system = _locate(SYSTEMS, test.system)
    workload = _locate(WORKLOADS, test.workload)
    encoded = msgspec.json.encode(replace(test, system=system, workload=workload, version=""))
    return msgspec.json.decode(encoded, type=Test)


def _locate(registry: OpenRegistry[Any], name: str) -> str:
    file, colon, attribute = registry.equivalent_names(name)[0].partition(":")
    return f"{Path(file).resolve()}{colon}{attribute}" if file.endswith(".py") else name


def survey(test: Test) -> Needs:
    """Return the needs of a normalized test, which keeps this directory only if that matters. Raises `UsageError`."""
    here = _survey_in(test, Path.cwd())
    is_built_in = test.system in SYSTEMS and test.workload in WORKLOADS and not test.client
    with suppress(UsageError):
        if is_built_in or here == _survey_in(test, None):
            return here
    return replace(here, directory=str(Path.cwd()))


def _survey_in(test: Test, directory: Path | None) -> Needs:
    """Survey with that working directory, or else with an empty one."""
    with scratch_directory() as scratch:
        command = [find_interpreter(), "-P", "-m", __name__, str(scratch.resolve())]
        try:
            subprocess.run(
                command,
                input=msgspec.json.encode(test),
                capture_output=True,
                cwd=directory or scratch,
                env={**os.environ, "TMPDIR": str(scratch)},  # the guest creates its own temporary files
                timeout=scale_to_load(_TIMEOUT_S),
                check=True,
            )
        except subprocess.CalledProcessError as error:
            last_line = error.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise UsageError(last_line.split(": ", 1)[-1]) from None
        except subprocess.TimeoutExpired:
            raise UsageError(f"--system {test.system}: it did not describe its nodes in {_TIMEOUT_S:g} s") from None
        return msgspec.json.decode((scratch / "needs.json").read_bytes(), type=Needs)


def _collect(test: Test, scratch: str) -> Needs:
    """Return the needs of the test. This runs in the new process, and writes the nodes' files below `scratch`."""
    contents = Contents()
    already_loaded = set(sys.modules)
    opened = record_opened_files(include_writable=False)

    system = test.new_system()
    test.new_workload()  # only to see what it imports and opens
    for node in describe_nodes(system, test.nodes, scratch, python=find_interpreter()):
        _add_node(contents, node)
    _add_opened_files(contents, opened)
    contents.modules |= {"splitbrain", *(set(sys.modules) - already_loaded)}
    contents.python_path += sys.path

    for name in (test.system, test.workload):
        file = name.partition(":")[0]
        if file.endswith(".py"):
            contents.add_program(file, "/")
    if (client := test.client_command) is not None:
        contents.add_command(client.words, client.directory or str(Path.cwd()))
    _add_extra_files(contents, system)
    _add_base_system(contents, test)

    contents.complete([*_BASE_PACKAGES, *system.packages])
    return _summarize(contents, os.path.dirname(scratch))


def _add_node(contents: Contents, node: NodeDescription) -> None:
    """Add what the node's variables, files and commands name."""
    directory = node.location.directory
    os.makedirs(node.location.data)

    variables = node.read_variables()
    contents.python_path += filter(None, variables.get("PYTHONPATH", "").split(":"))
    for entry in variables.get("LD_LIBRARY_PATH", "").split(":"):
        if os.path.isabs(entry):
            for library in Path(entry).glob("*.so*"):
                contents.add(library)

    files = node.read_files()
    for name, text in files.items():
        Path(directory, os.path.basename(name)).write_text(str(text))
    for text in [*files.values(), *variables.values()]:
        contents.add_shell(str(text), directory, is_script=False)

    commands = [*node.read_setup_commands(), *node.read_start_commands().values()]
    with suppress(UsageError):  # most systems have no second version
        commands += node.read_upgraded_commands().values()
    # Any of the files may be a script that needs further programs, even if no command names it.
    commands.append([f"./{os.path.basename(name)}" for name in files])
    for command in commands:
        contents.add_command(command, directory, variables.get("PATH"))


def _add_opened_files(contents: Contents, opened: Sequence[str | Path]) -> None:
    """Add the data files that the adapter and the workload have read."""
    # The source of a module is opened only if it has no bytecode, and the image must not depend on that.
    imported = {getattr(module, "__file__", None) for module in list(sys.modules.values())}
    files = [os.path.abspath(file) for file in opened if file not in imported]
    for file in files:
        is_ours = file.startswith(f"{Path(__file__).parents[2]}/")
        is_metadata = "-info/" in file  # a package's .dist-info or .egg-info
        if is_ours or is_metadata or not os.path.isfile(file):
            continue
        if contents.add(file):
            contents.named.add(file)


def _add_base_system(contents: Contents, test: Test) -> None:
    """Add what the harness itself needs, and the common utilities."""
    contents.add_program(find_interpreter(), "/")
    paths = [shutil.which(name, path=SYSTEM_PATH) for name in _BASE_PROGRAMS]
    for pattern in _BASE_FILES:
        paths += glob.glob(pattern)
    if test.clock == LIBFAKETIME and (library := find_library()):
        paths.append(str(library))
    for path in filter(None, paths):
        contents.add_tree(path)


def _add_extra_files(contents: Contents, system: System) -> None:
    where = f"--system {system.name}: extra_files"
    entries = system.extra_files
    if not isinstance(entries, list | tuple) or not all(isinstance(entry, str | Path) and entry for entry in entries):
        raise UsageError(f"{where} must be a list of paths, not {short(repr(entries))}")
    owner = next(cls for cls in type(system).__mro__ if "extra_files" in vars(cls))
    home = Path(getfile(type(system) if owner is System else owner)).parent
    for entry in entries:
        pattern = home / os.path.expanduser(entry)
        if not (matches := [str(pattern)] if os.path.exists(pattern) else glob.glob(str(pattern), recursive=True)):
            if not shutil.which(entry):
                raise UsageError(f"{where}: {pattern} does not exist; build or install it, or remove the entry")
            contents.add_program(str(entry), "/")
        for match in map(Path, matches):
            if Path.home().is_relative_to(match.resolve()):
                raise UsageError(f"{where}: {match} would copy your home directory; name only what the test needs")
            for path in walk(match):
                if contents.add(path) is None and path == match:
                    raise UsageError(f"{where}: {path} cannot be copied; name a readable file or directory")
                contents.add_program(str(path), "/")


def _summarize(contents: Contents, scratch: str) -> Needs:
    paths = {path for path in contents.paths if not path.startswith(scratch)}
    for parent in map(str, Path(scratch).parents):  # these vary with TMPDIR
        if not any(path.startswith(f"{parent}/") for path in paths):
            paths.discard(parent)
    text = "\n".join(contents.texts)
    used = sorted({*re.findall(r"""(?:["']|\$\{?)(\w+)""", text)} & {*os.environ} - {"PATH", *_SEARCH_PATHS})
    return Needs(
        paths=sorted(paths),
        # Debian names the account of a server like its files.
        generated=contents.generated | _write_accounts({*re.findall(r"[\w-]+", text), *map(os.path.basename, paths)}),
        named=sorted(
            {(os.path.basename(path), real) for path in contents.named if (real := os.path.realpath(path)) in paths}
        ),
        pythons=sorted(contents.pythons),
        search_paths=_trim_search_paths(paths, contents.program_directories - {*SYSTEM_PATH.split(":")}),
        variables={name: os.environ[name] for name in used if not re.fullmatch(_SESSION_VARIABLES, name)},
    )


def _write_accounts(names: set[str]) -> dict[str, str]:
    users = [user for user in pwd.getpwall() if user.pw_name in names or user.pw_name in ("root", "nobody")]
    groups = [group for group in grp.getgrall() if any(group.gr_gid == user.pw_gid for user in users)]
    return {
        "/etc/passwd": "".join(f"{u.pw_name}:x:{u.pw_uid}:{u.pw_gid}::{u.pw_dir}:/bin/sh\n" for u in users),
        "/etc/group": "".join(f"{group.gr_name}:x:{group.gr_gid}:\n" for group in groups),
    }


def _trim_search_paths(paths: set[str], program_directories: set[str]) -> dict[str, str]:
    """Keep only the entries that the test uses, so that another shell gives the same run."""
    entries = {name: [each for each in _split(name) if os.path.realpath(each) in paths] for name in _SEARCH_PATHS}
    entries["PATH"] = [*(each for each in _split("PATH") if each in program_directories), SYSTEM_PATH]
    entries["PYTHONUSERBASE"] = [site.getuserbase()] if site.USER_SITE in paths else []
    return {name: ":".join(values) for name, values in entries.items() if values}


def _split(variable: str) -> list[str]:
    return list(dict.fromkeys(os.path.abspath(each) for each in os.environ.get(variable, "").split(":") if each))


if __name__ == "__main__":
    answer = _collect(msgspec.json.decode(sys.stdin.buffer.read(), type=Test), sys.argv[1])
    Path(sys.argv[1], "needs.json").write_bytes(msgspec.json.encode(answer))
