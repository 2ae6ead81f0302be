"""Find what a test needs in the guest, by asking its adapter about an imaginary cluster.

That happens in a new process: what the current process has imported must not count, and the adapter may remember being
asked.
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
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from splitbrain.harness.agent.deadline import scale_to_load
from splitbrain.harness.agent.libfaketime import find_library
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.clock_modes import LIBFAKETIME
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.variables import PASS_VARIABLE, read_passed_variables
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
"""Variables such as `PWD` and `PYTEST_CURRENT_TEST`. They would make a run depend on the session that starts it."""
_POSSIBLE_VARIABLE = r"""(?:["']|\$\{?)(\w+)"""
"""`MODE` in `$MODE`, `${MODE}` and `os.environ["MODE"]`."""
_SEARCH_PATHS = ("PYTHONPATH", "LD_LIBRARY_PATH")
_TIMEOUT_S = 300.0


class NamedFile(NamedTuple):
    """A program or a source: the name by which the test uses it, and its real path."""

    name: str
    path: str


class Needs(msgspec.Struct, frozen=True):
    """What a test needs in the guest. The first four fields are explained in `Contents`."""

    paths: list[str]
    generated: dict[str, str]
    named: list[NamedFile]
    pythons: list[str]
    search_paths: dict[str, str]
    """Variables such as `PATH`, with which the guest boots."""
    variables: dict[str, str]
    """The shell's other variables that the test seems to use."""
    directory: str = "/"
    """The working directory of the harness."""


def normalize(test: Test) -> Test:
    """Return the test as the guest gets it: the same whether it was typed, in any directory, or read from a file."""
    system = _locate(SYSTEMS, test.system)
    workload = _locate(WORKLOADS, test.workload)
    encoded = msgspec.json.encode(replace(test, system=system, workload=workload, version=""))
    return msgspec.json.decode(encoded, type=Test)


def _locate(registry: OpenRegistry[Any], name: str) -> str:
    """Return a name such as `kv.py` in its full form, `/home/me/kv.py:Kv`. A name without a file stays as it is."""
    file, colon, attribute = registry.equivalent_names(name)[0].partition(":")
    return f"{Path(file).resolve()}{colon}{attribute}" if file.endswith(".py") else name


def find_needs(test: Test) -> Needs:
    """Return the needs of a normalized test. Raises `UsageError`.

    The guest gets this working directory only if the test seems to depend on it, so that other tests replay anywhere.
    """
    needs = _collect_in(test, Path.cwd())
    is_built_in = test.system in SYSTEMS and test.workload in WORKLOADS and not test.client
    if is_built_in:
        return needs
    with suppress(UsageError):
        if needs == _collect_in(test, directory=None):
            return needs
    return replace(needs, directory=str(Path.cwd()))


def _collect_in(test: Test, directory: Path | None) -> Needs:
    """Call `_collect` in a new process with this working directory; for None, with an empty one."""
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
            message = last_line.split(": ", 1)[-1]  # a traceback ends with `ExceptionClass: message`
            raise UsageError(message) from None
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

    # The paths are relative to the file of the class that lists them, which may be a base of the adapter.
    owner = next(cls for cls in type(system).__mro__ if "extra_files" in vars(cls))
    if owner is System:  # the instance has set the attribute
        owner = type(system)
    home = Path(getfile(owner)).parent

    for entry in entries:
        pattern = str(home / os.path.expanduser(entry))
        matches = [pattern] if os.path.exists(pattern) else glob.glob(pattern, recursive=True)
        if matches:
            for match in matches:
                _add_extra_tree(contents, Path(match), where)
        elif shutil.which(entry):
            contents.add_program(str(entry), "/")
        else:
            raise UsageError(f"{where}: {pattern} does not exist; build or install it, or remove the entry")


def _add_extra_tree(contents: Contents, root: Path, where: str) -> None:
    """Add a file or a directory of `extra_files`, and what the programs in it need. `where` begins error messages."""
    if Path.home().is_relative_to(root.resolve()):
        raise UsageError(f"{where}: {root} would copy your home directory; name only what the test needs")
    for path in walk(root):
        added = contents.add(path)
        if added is None and path == root:
            raise UsageError(f"{where}: {path} cannot be copied; name a readable file or directory")
        contents.add_program(str(path), "/")


def _summarize(contents: Contents, scratch: str) -> Needs:
    paths = _without_scratch(contents.paths, scratch)
    named = {NamedFile(os.path.basename(path), os.path.realpath(path)) for path in contents.named}
    text = "\n".join(contents.texts)
    # A command may name an account, and Debian names the account of a server like its files.
    possible_accounts = {*re.findall(r"[\w-]+", text), *map(os.path.basename, paths)}
    return Needs(
        paths=sorted(paths),
        generated=contents.generated | _format_accounts(possible_accounts),
        named=sorted(file for file in named if file.path in paths),
        pythons=sorted(contents.pythons),
        search_paths=_trim_search_paths(paths, contents.program_directories),
        variables=_select_variables(text),
    )


def _without_scratch(paths: set[str], scratch: str) -> set[str]:
    """Leave out the temporary directory, and those of its parents that hold nothing else. They vary with TMPDIR."""
    kept = {path for path in paths if not path.startswith(scratch)}
    for parent in map(str, Path(scratch).parents):
        if not any(path.startswith(f"{parent}/") for path in kept):
            kept.discard(parent)
    return kept


def _select_variables(code: str) -> dict[str, str]:
    """Return the shell's variables that the user passes, and those that the code seems to use.

    The adapter may read all of them, but the nodes get only those that the user passes, as outside the guest.
    """
    mentioned = set(re.findall(_POSSIBLE_VARIABLE, code)) - {"PATH", *_SEARCH_PATHS}
    names = [name for name in mentioned.intersection(os.environ) if not re.fullmatch(_SESSION_VARIABLES, name)]
    variables = {name: os.environ[name] for name in names}
    if passed := read_passed_variables():
        variables |= {**passed, PASS_VARIABLE: " ".join(sorted(passed))}
    return dict(sorted(variables.items()))


def _format_accounts(names: set[str]) -> dict[str, str]:
    """Return the guest's /etc/passwd and /etc/group, with root, nobody, and this machine's users of these names."""
    users = [user for user in pwd.getpwall() if user.pw_name in names or user.pw_name in ("root", "nobody")]
    group_ids = {user.pw_gid for user in users}
    user_lines = [f"{user.pw_name}:x:{user.pw_uid}:{user.pw_gid}::{user.pw_dir}:/bin/sh\n" for user in users]
    group_lines = [f"{group.gr_name}:x:{group.gr_gid}:\n" for group in grp.getgrall() if group.gr_gid in group_ids]
    return {"/etc/passwd": "".join(user_lines), "/etc/group": "".join(group_lines)}


def _trim_search_paths(paths: set[str], program_directories: set[str]) -> dict[str, str]:
    """Return the search paths with only the entries that the test uses, so that another shell gives the same run."""
    variables = {}
    for name in _SEARCH_PATHS:
        used = [entry for entry in _split_search_path(name) if os.path.realpath(entry) in paths]
        if used:
            variables[name] = ":".join(used)

    own_directories = program_directories - set(SYSTEM_PATH.split(":"))
    used = [entry for entry in _split_search_path("PATH") if entry in own_directories]
    variables["PATH"] = ":".join([*used, SYSTEM_PATH])

    if site.USER_SITE in paths:  # the guest has another home directory
        variables["PYTHONUSERBASE"] = site.getuserbase()
    return variables


def _split_search_path(variable: str) -> list[str]:
    """Return the variable's distinct entries in order, as absolute paths."""
    entries = filter(None, os.environ.get(variable, "").split(":"))
    return list(dict.fromkeys(map(os.path.abspath, entries)))


if __name__ == "__main__":
    answer = _collect(msgspec.json.decode(sys.stdin.buffer.read(), type=Test), sys.argv[1])
    Path(sys.argv[1], "needs.json").write_bytes(msgspec.json.encode(answer))
