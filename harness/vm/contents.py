"""Collect the files of this machine that some commands need: programs, libraries, interpreters and packages.

Each file keeps its path in the guest. Only code and files that a command names are taken, never a directory that it
merely mentions: that could hold secrets, or data that differs in the next run.
"""

from __future__ import annotations

import ast
import glob
import json
import os
import re
import shutil
import stat
import sys
from collections.abc import Collection, Iterable, Iterator
from itertools import pairwise
from pathlib import Path

from splitbrain.harness.agent.deadline import run_patiently
from splitbrain.harness.store import DEFINITION, HISTORY
from splitbrain.harness.stored_runs import catalogue
from splitbrain.harness.vm import imports
from splitbrain.harness.vm.tools import SYSTEM_PATH, call

_NEVER = (
    r"/(proc|sys|dev|run|usr/share/(doc|man|info|locale))(/.*)?"  # such as /proc/cpuinfo or /usr/share/man
    r"|/etc/(g?shadow|passwd|group|hosts)"  # secret, or written again for the guest
    r"|.*\.(pyc|a|jmod)"  # bytecode, which is compiled again, and what only linkers read
)
"""The paths that are never copied."""
_PYTHON = r"python[\d.]*"
_STARTS_PROGRAM = r"run|Popen|call|check_call|check_output|system|which|create_subprocess_\w+"
"""The functions whose first argument names a program, such as `subprocess.run` and `shutil.which`."""
_INSTALLATION_MARKERS = ("conda-meta", "lib/jvm.cfg", "lib/erlang", "releases/start_erl.data", "share/postgres.bki")
"""If one of these is beside a program's `bin`, the program is part of an installation that is copied as a whole."""
_UNUSED_PACKAGE = (
    r"(libs|perl|python|fonts|x11|doc)/.*"  # such as libs/libssl3, of which `ldd` finds what is needed
    r"|.*/(adduser|passwd|debconf|dpkg|ucf|init-.*|systemd.*|logrotate)"  # such as admin/dpkg, which installs others
)
"""The section and name of the Debian packages that are not copied as dependencies."""

_COMMENT_OR_OUTPUT = r"(?m)^\s*#.*|>>?\s*\S+"
"""The parts of a shell script that name no input, such as `# see /etc/motd` and `>> /var/log/kv.log`."""
_COMPUTED_DIRECTORY = r'(\$\w+|[)}])"?/'
"""The end of a directory that the shell computes, as in `$HERE/kv`, `${HERE}/kv` and `"$(dirname "$0")"/kv`."""
_LINKED_LIBRARY = r"(?m)(?:=> |^\t)(/.+) \(0x"
"""The path in a line of `ldd`, such as `libc.so.6 => /lib/libc.so.6 (0x7f00)` or `/lib64/ld-linux.so.2 (0x7f00)`."""
_DEPENDENCY = r"(?:^|[,|] )([^\s:,]+)"
"""The names of the packages in `libc6 (>= 2.34), python3:any, mawk | gawk`."""
_TIMEOUT_S = 120.0


class Contents:
    """The files of this machine that the guest needs. Add commands and files, then call `complete`."""

    def __init__(self) -> None:
        self.paths: set[str] = set()
        """Files, links and directories. None has a link among its parents."""
        self.generated: dict[str, str] = {}
        """The text of each file that the guest gets in place of this machine's, by its path."""
        self.named: set[str] = set()
        """The programs and sources that the commands lead to, without libraries."""
        self.texts: list[str] = []
        """The commands, and the code that is not part of the operating system."""
        self.program_directories: set[str] = set()
        """The entries of `PATH` in which programs were found."""
        self.modules: set[str] = set()
        self.scripts: set[str] = set()
        self.python_path: list[str] = []
        """Where to look for the Python `modules`, and for the imports of the Python `scripts`."""
        self.pythons: set[str] = set()
        """The real programs behind `_interpreters`."""
        self._interpreters: set[str] = set()
        self._binaries: list[str] = []
        """The ELF files, whose shared libraries `complete` adds."""

    def add(self, path: str | Path) -> str | None:
        """Add one entry and the links that lead to it. Return its real path; None if it is missing or excluded."""
        path = os.fspath(path)
        if not os.access(path, os.F_OK) or re.fullmatch(_NEVER, path):
            return None

        parent, name = os.path.split(path)
        is_parent_resolved = parent == "/" or (parent in self.paths and not os.path.islink(parent))
        real_parent = parent if is_parent_resolved else self.add(parent)
        if real_parent is None:
            return None

        entry = os.path.normpath(os.path.join(real_parent, name))
        mode = os.lstat(entry).st_mode
        is_readable_file = stat.S_ISREG(mode) and os.access(entry, os.R_OK)
        if not (is_readable_file or stat.S_ISLNK(mode) or stat.S_ISDIR(mode)):
            return None
        if is_readable_file and entry not in self.paths and _is_binary(entry, mode):
            self._binaries.append(entry)
        self.paths.add(entry)

        if stat.S_ISLNK(mode):
            return self.add(os.path.join(real_parent, os.readlink(entry)))
        return entry

    def add_tree(self, path: str | Path) -> None:
        for entry in walk(Path(path)):
            self.add(entry)

    def add_program(self, word: str, directory: str, search_path: str | None = None) -> None:
        """Add the file that a word of a command names, if any, and what it starts if it is a script."""
        path = os.path.join(directory, word)
        if "/" not in word and (found := shutil.which(word, path=search_path or _search_path())):
            path = os.path.abspath(found)
            self.program_directories.add(os.path.dirname(path))
        if not os.path.isfile(path) or path in self.named:
            return
        if re.fullmatch(_PYTHON, os.path.basename(path)):
            self._interpreters.add(path)
        elif self.add(path):
            self.named.add(path)
            self._follow_script(path, search_path)

    def _follow_script(self, path: str, search_path: str | None) -> None:
        """If the file is a script, add its interpreter and what it uses."""
        first_line = _read_head(path).partition(b"\n")[0].decode(errors="replace")
        interpreter = first_line[2:] if first_line.startswith("#!") else ""
        self.add_command(interpreter.split(), "/", search_path)

        if path.endswith(".py") or "python" in interpreter:
            self.scripts.add(path)
        elif path.endswith(".sh") or re.search(r"sh\b", interpreter):
            text = Path(path).read_text(errors="replace")
            self.add_shell(text, os.path.dirname(path), SYSTEM_PATH if _is_packaged(path) else search_path)

    def add_command(self, words: Iterable[object], directory: str, search_path: str | None = None) -> None:
        """Add the files that a command names. The option before a word tells what else that word may stand for."""
        for option, word in pairwise(["", *map(str, words)]):
            self.add_program(word, directory, search_path)
            # For example `sh -ec SCRIPT` or `java -cp a.jar:b.jar`.
            is_script = re.fullmatch(r"-\w*c|-cp", option) is not None
            self.add_shell(word, directory, search_path, is_script)
            if option == "-m":
                self.modules.add(f"{word}.__main__")
                self.python_path.append(directory)
            elif option in ("-cp", "-classpath", "--class-path"):
                self._add_java_classes(word, directory)

    def _add_java_classes(self, class_path: str, directory: str) -> None:
        for entry in class_path.split(":"):
            for file in Path(directory, entry).rglob("*.class"):
                self.add(file)

    def add_shell(self, text: str, directory: str, search_path: str | None = None, is_script: bool = True) -> None:
        """Add the files that a text names. Only in a script may a word without a slash be a program."""
        text = re.sub(_COMMENT_OR_OUTPUT, "", text)
        is_from_operating_system = search_path == SYSTEM_PATH
        if not is_from_operating_system:
            self.texts.append(text)

        # The text may start Python, as in `python -c "import kv"` or `python -m kv`.
        self.modules.update(re.findall(r"\b(?:import|from) ([\w.]+)", text))
        self.modules.update(f"{name}.__main__" for name in re.findall(r" -m ([\w.]+)", text))

        text = re.sub(_COMPUTED_DIRECTORY, " ./", text)  # it is often the script's own directory
        for word in set(re.findall(r"[\w./*+@~-]+", text)):
            if "*" in word:
                self._add_matches(word, directory)
            elif is_script or "/" in word:
                self.add_program(word, directory, search_path)

    def _add_matches(self, pattern: str, directory: str) -> None:
        """Add the jars of a class path such as `lib/*`, or the programs that match one such as `/opt/*/bin/kv`."""
        begins_with_directory = re.match(r"/?\w[^*]*/", pattern)
        if not begins_with_directory:
            return
        has_fixed_name = "*" not in os.path.basename(pattern)
        for path in glob.glob(os.path.join(directory, pattern)):
            if path.endswith(".jar") or (has_fixed_name and os.access(path, os.X_OK)):
                self.add_program(path, directory)

    def complete(self, packages: Collection[str] = ()) -> None:
        """Add what the files so far need in order to run, and these Debian packages."""
        self._add_all_python()
        programs = {os.path.realpath(path) for path in self.named}
        self._add_installations(programs)
        self._add_packages(packages, programs)
        self._add_shared_libraries()

    def _add_all_python(self) -> None:
        """Add the imports of all Python code. That code may start further scripts, so repeat until none is new."""
        while True:
            count_before = len(self._interpreters) + len(self.scripts)
            for interpreter in sorted(self._interpreters):
                self._add_python(interpreter)
            if len(self._interpreters) + len(self.scripts) == count_before:
                return

    def _add_python(self, interpreter: str) -> None:
        """Add the interpreter, and what the scripts and modules import when it runs them."""
        request = json.dumps([sorted(self.scripts), sorted(self.modules), self.python_path])
        program, libraries, sources = json.loads(call(interpreter, imports.__file__, request))
        self.pythons.add(program)

        if _read_head(interpreter).startswith(b"#!"):  # such as a shim of pyenv
            directory, name = os.path.split(interpreter)
            real_directory = self.add(directory)
            self.generated[f"{real_directory}/{name}"] = f'#!/bin/sh\nexec "{program}" "$@"\n'
        else:
            self.add(interpreter)

        for path in [program, *libraries]:
            self.add_tree(path)
        for source in sources:
            self.add(source)
            self.named.add(source)
            if source.endswith(".py"):
                self.texts.append(Path(source).read_text(errors="replace"))
            for command in _list_started(Path(source)):
                self.add_shell(command, "/")

    def _add_installations(self, programs: Collection[str]) -> None:
        """Add the installations, such as a JDK, to which the programs belong."""
        prefixes = {Path(path).parent.parent for path in programs}
        # Of these two, only the packages and the modules that the test needs are added.
        prefixes -= {Path("/usr"), Path(sys.base_prefix)}
        for prefix in prefixes:
            if any((prefix / marker).exists() for marker in _INSTALLATION_MARKERS):
                for name in ("bin", "conf", "lib", "libexec", "releases", "share"):
                    self.add_tree(prefix / name)

    def _add_packages(self, packages: Collection[str], programs: Collection[str]) -> None:
        packaged = list(filter(_is_packaged, programs))
        for path in _list_debian_files(packages, packaged) or _list_rpm_files(packages, packaged):
            # A file that only some users may read is likely to hold a secret.
            if os.path.exists(path) and os.stat(path).st_mode & stat.S_IROTH:
                self.add(path)

    def _add_shared_libraries(self) -> None:
        # `ldd` is slow and the binaries are many, so it gets only one of those that seem to have the same libraries.
        representatives = {_guess_linkage(path): path for path in sorted(self._binaries)}
        output = _ask("ldd", *representatives.values())
        for library in set(re.findall(_LINKED_LIBRARY, output)):
            self.add(library)


def walk(path: Path, ancestors: tuple[Path, ...] = ()) -> Iterator[Path]:
    """Yield the path and all below it, also through links, except hidden files, bytecode and stores of runs."""
    if not path.is_dir():
        yield path
        return
    real = path.resolve()
    is_loop = real in ancestors
    if is_loop or not os.access(path, os.R_OK) or _is_store(path):
        return

    yield path
    for child in path.iterdir():
        if not child.name.startswith((".", "__pycache__")):
            yield from walk(child, (*ancestors, real, *real.parents))


def _is_store(path: Path) -> bool:
    """Return whether the directory is a run or holds runs. Copying it would give each run another image."""
    is_run = (path / DEFINITION).exists() and (path / HISTORY).exists()
    runs = f"*/{'[0-9]' * 8}T*Z*"  # such as kv/20260102T030405.678Z
    return is_run or (path / catalogue.FILE).exists() or any(path.glob(runs))


def _search_path() -> str:
    return f"{os.environ.get('PATH', '')}:{SYSTEM_PATH}"


def _is_packaged(path: str) -> bool:
    """Return whether the path is where the package manager installs: in /bin, /sbin, or /usr without /usr/local."""
    return re.match(r"/(usr/(?!local)|s?bin/)", path) is not None


def _is_binary(path: str, mode: int) -> bool:
    """Return whether the file is a compiled program or a shared library."""
    may_be_code = bool(mode & stat.S_IXUSR) or ".so" in os.path.basename(path)
    return may_be_code and _read_head(path).startswith(b"\x7fELF")


def _read_head(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read(256)


def _guess_linkage(path: str) -> object:
    """Return a key that is equal for small, packaged binaries in one directory that name the same libraries."""
    if not _is_packaged(path) or os.path.getsize(path) > 1 << 20:
        return path
    libraries = re.findall(rb"lib[\w.+-]+\.so[\d.]*", Path(path).read_bytes())  # such as libstdc++.so.6
    return os.path.dirname(path), frozenset(libraries)


def _list_started(source: Path) -> Iterator[str]:
    """Yield the words in calls such as `node.run(["etcdctl", ...])`, which only a running test would show."""
    for node in imports.parse(source):
        match node:
            case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name), args=[command, *_]):
                if re.fullmatch(_STARTS_PROGRAM, name):
                    yield from (str(part.value) for part in ast.walk(command) if isinstance(part, ast.Constant))


def _list_rpm_files(packages: Collection[str], programs: Collection[str]) -> list[str]:
    """Return the files of the RPM packages that have these names or own the programs."""
    if not shutil.which("rpm"):
        return []
    by_name = _ask("rpm", "--query", "--list", *packages)
    by_program = _ask("rpm", "--query", "--list", "--file", *programs)
    return re.findall(r"(?m)^/.*", by_name + by_program)


def _list_debian_files(packages: Collection[str], programs: Iterable[str]) -> list[str]:
    """Return the files of these Debian packages, of those that own the programs, and of their dependencies."""
    if not shutil.which("dpkg-query"):
        return []
    dependencies = _read_dependencies(packages)
    ownership = _ask("dpkg-query", "--search", *programs)  # has lines such as `etcd-server: /usr/bin/etcd`
    owners = re.findall(r"(?m)^[^\s:,]+", ownership)

    needed: set[str] = set()
    pending = [*packages, *owners]
    while pending:
        name = pending.pop()
        if name in dependencies and name not in needed:
            needed.add(name)
            pending += dependencies[name]
    return re.findall(r"(?m)^/.*", _ask("dpkg-query", "--listfiles", *needed))


def _read_dependencies(wanted: Collection[str]) -> dict[str, list[str]]:
    """Return what each installed package depends on. An `_UNUSED_PACKAGE` has an entry only if it is wanted."""
    dependencies = {}
    fields = "${db:Status-Status}\t${Package}\t${Section}\t${Depends}\n"
    for line in _ask("dpkg-query", "--show", f"--showformat={fields}").splitlines():
        status, name, section, depends = line.split("\t")
        is_useful = name in wanted or not re.fullmatch(_UNUSED_PACKAGE, f"{section}/{name}")
        if status == "installed" and is_useful:
            dependencies[name] = re.findall(_DEPENDENCY, depends)
    return dependencies


def _ask(*command: str) -> str:
    """Return the output of a query. Its status is ignored, since it fails if even one argument has no answer."""
    return os.fsdecode(run_patiently(command, _TIMEOUT_S).stdout)
