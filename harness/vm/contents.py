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
from pathlib import Path

from splitbrain.harness.agent.deadline import run_patiently
from splitbrain.harness.store import DEFINITION, HISTORY
from splitbrain.harness.stored_runs import catalogue
from splitbrain.harness.vm import imports
from splitbrain.harness.vm.tools import SYSTEM_PATH, call

_NEVER = (
    r"/(proc|sys|dev|run|usr/share/(doc|man|info|locale))(/.*)?|/etc/(g?shadow|passwd|group|hosts)|.*\.(pyc|a|jmod)"
)
_PYTHON = r"python[\d.]*"
_STARTS_PROGRAM = r"run|Popen|call|check_call|check_output|system|which|create_subprocess_\w+"
_INSTALLATION_MARKERS = ("conda-meta", "lib/jvm.cfg", "lib/erlang", "releases/start_erl.data", "share/postgres.bki")
_UNUSED_PACKAGE = (
    r"(libs|perl|python|fonts|x11|doc)/.*|.*/(adduser|passwd|debconf|dpkg|ucf|init-.*|systemd.*|logrotate)"
)
"""The section and name of packages that serve to install others, or of which `ldd` finds what is needed."""
_TIMEOUT_S = 120.0


class Contents:
    """Add commands and files, then call `complete`."""

    def __init__(self) -> None:
        self.paths: set[str] = set()
        """Files, links and directories. None has a link among its parents."""
        self.generated: dict[str, str] = {}
        self.named: set[str] = set()
        """The programs and sources that the commands lead to, without libraries."""
        self.texts: list[str] = []
        """The commands, and the code that is not part of the operating system."""
        self.program_directories: set[str] = set()
        self.modules: set[str] = set()
        self.scripts: set[str] = set()
        self.python_path: list[str] = []
        self.pythons: set[str] = set()
        """The real programs behind `_interpreters`."""
        self._interpreters: set[str] = set()
        self._binaries: list[str] = []

    def add(self, path: str | Path) -> str | None:
        """Add one entry and the links that lead to it. Return its real path; None if it is missing or excluded."""
        parent, name = os.path.split(path := os.fspath(path))
        if not os.access(path, os.F_OK) or re.fullmatch(_NEVER, path):
            return None
        is_real = parent == "/" or (parent in self.paths and not os.path.islink(parent))
        if (home := parent if is_real else self.add(parent)) is None:
            return None
        mode = os.lstat(real := os.path.normpath(os.path.join(home, name))).st_mode
        if stat.S_ISREG(mode) and os.access(real, os.R_OK):
            if real not in self.paths and (mode & stat.S_IXUSR or ".so" in name) and _read_head(real)[:4] == b"\x7fELF":
                self._binaries.append(real)
        elif not stat.S_ISLNK(mode) and not stat.S_ISDIR(mode):
            return None
        self.paths.add(real)
        return self.add(os.path.join(home, os.readlink(real))) if stat.S_ISLNK(mode) else real

    def add_tree(self, path: str | Path) -> None:
        for entry in walk(Path(path)):
            self.add(entry)

    def add_program(self, word: str, directory: str, search_path: str | None = None) -> None:
        """Add the file that a word of a command names, if any, and what it starts if it is a script."""
        path = os.path.join(directory, word)
        if "/" not in word and (found := shutil.which(word, path=search_path or _search_path())):
            self.program_directories.add(os.path.dirname(path := os.path.abspath(found)))
        if not os.path.isfile(path) or path in self.named:
            return
        if re.fullmatch(_PYTHON, os.path.basename(path)):
            self._interpreters.add(path)
        elif self.add(path):
            self.named.add(path)
            first_line = _read_head(path).partition(b"\n")[0].decode(errors="replace")
            interpreter = first_line[2:] if first_line.startswith("#!") else ""
            self.add_command(interpreter.split(), "/", search_path)
            if path.endswith(".py") or "python" in interpreter:
                self.scripts.add(path)
            elif path.endswith(".sh") or re.search(r"sh\b", interpreter):
                text = Path(path).read_text(errors="replace")
                self.add_shell(text, os.path.dirname(path), SYSTEM_PATH if _is_packaged(path) else search_path)

    def add_command(self, words: Iterable[object], directory: str, search_path: str | None = None) -> None:
        previous = ""
        for word in map(str, words):
            self.add_program(word, directory, search_path)
            self.add_shell(word, directory, search_path, is_script=bool(re.fullmatch(r"-\w*c|-cp", previous)))
            if previous == "-m":
                self.modules.add(f"{word}.__main__")
                self.python_path.append(directory)
            for entry in word.split(":") if previous in ("-cp", "-classpath", "--class-path") else ():
                for file in Path(directory, entry).rglob("*.class"):
                    self.add(file)
            previous = word

    def add_shell(self, text: str, directory: str, search_path: str | None = None, is_script: bool = True) -> None:
        """Add the files that a text names. Only in a script may a word without a slash be a program."""
        text = re.sub(r"(?m)^\s*#.*|>>?\s*\S+", "", text)
        self.texts += [] if search_path == SYSTEM_PATH else [text]
        self.modules.update(re.findall(r"\b(?:import|from) ([\w.]+)", text))
        self.modules.update(f"{name}.__main__" for name in re.findall(r" -m ([\w.]+)", text))
        text = re.sub(r'(\$\w+|[)}])"?/', " ./", text)  # a variable often holds the script's own directory
        for word in set(re.findall(r"[\w./*+@~-]+", text)):
            if "*" not in word and (is_script or "/" in word):
                self.add_program(word, directory, search_path)
            elif re.match(r"/?\w[^*]*/", word):  # a class path such as lib/*, or a program in /opt/*/bin
                for path in glob.glob(os.path.join(directory, word)):
                    if path.endswith(".jar") or ("*" not in os.path.basename(word) and os.access(path, os.X_OK)):
                        self.add_program(path, directory)

    def complete(self, packages: Collection[str] = ()) -> None:
        """Add what the files so far need in order to run, and these Debian packages."""
        known = None
        while known != (known := (len(self._interpreters), len(self.scripts))):
            for interpreter in sorted(self._interpreters):
                self._add_python(interpreter)
        programs = {os.path.realpath(path) for path in self.named}
        for prefix in {Path(path).parent.parent for path in programs} - {Path("/usr"), Path(sys.base_prefix)}:
            if any((prefix / marker).exists() for marker in _INSTALLATION_MARKERS):
                for name in ("bin", "conf", "lib", "libexec", "releases", "share"):
                    self.add_tree(prefix / name)
        for path in _list_packaged_files(packages, filter(_is_packaged, programs)):
            # A configuration that only some may read holds a secret.
            if os.path.exists(path) and os.stat(path).st_mode & stat.S_IROTH:
                self.add(path)
        distinct = {_guess_linkage(path): path for path in sorted(self._binaries)}.values()
        for library in set(re.findall(r"(?m)(?:=> |^\t)(/.+) \(0x", _ask("ldd", *distinct))):
            self.add(library)

    def _add_python(self, interpreter: str) -> None:
        request = json.dumps([sorted(self.scripts), sorted(self.modules), self.python_path])
        program, libraries, sources = json.loads(call(interpreter, imports.__file__, request))
        self.pythons.add(program)
        if _read_head(interpreter).startswith(b"#!"):  # such as a shim of pyenv
            self.generated[f"{self.add(os.path.dirname(interpreter))}/{os.path.basename(interpreter)}"] = (
                f'#!/bin/sh\nexec "{program}" "$@"\n'
            )
        else:
            self.add(interpreter)
        for path in [program, *libraries]:
            self.add_tree(path)
        for source in sources:
            self.add(source)
            self.named.add(source)
            self.texts.append(Path(source).read_text(errors="replace") if source.endswith(".py") else "")
            for command in _list_started(Path(source)):
                self.add_shell(command, "/")


def walk(path: Path, ancestors: tuple[Path, ...] = ()) -> Iterator[Path]:
    """Yield the path and all below it, also through links, except hidden files, bytecode and stores of runs."""
    if not path.is_dir():
        yield path
    elif (real := path.resolve()) not in ancestors and os.access(path, os.R_OK) and not _is_store(path):
        yield path
        for child in path.iterdir():
            if not child.name.startswith((".", "__pycache__")):
                yield from walk(child, (*ancestors, real, *real.parents))


def _is_store(path: Path) -> bool:
    is_run = (path / DEFINITION).exists() and (path / HISTORY).exists()
    return is_run or (path / catalogue.FILE).exists() or any(path.glob(f"*/{'[0-9]' * 8}T*Z*"))


def _search_path() -> str:
    return f"{os.environ.get('PATH', '')}:{SYSTEM_PATH}"


def _is_packaged(path: str) -> bool:
    return re.match(r"/(usr/(?!local)|s?bin/)", path) is not None


def _read_head(path: str) -> bytes:
    with open(path, "rb") as file:
        return file.read(256)


def _guess_linkage(path: str) -> object:
    """Return the same for small files of the system that name the same libraries. `ldd` is slow, and they are many."""
    if not _is_packaged(path) or os.path.getsize(path) > 1 << 20:
        return path
    return os.path.dirname(path), frozenset(re.findall(rb"lib[\w.+-]+\.so[\d.]*", Path(path).read_bytes()))


def _list_started(source: Path) -> Iterator[str]:
    """Yield the programs in calls such as `node.run(["etcdctl", ...])`, which only a running test would show."""
    for node in imports.parse(source):
        if isinstance(node, ast.Call) and node.args:
            name = getattr(node.func, "attr", getattr(node.func, "id", ""))
            first = node.args[0]
            if re.fullmatch(_STARTS_PROGRAM, name):
                yield from (str(part.value) for part in ast.walk(first) if isinstance(part, ast.Constant))


def _list_packaged_files(packages: Collection[str], programs: Iterable[str]) -> list[str]:
    """Return the files of these Debian packages, of those that own the programs, and of their dependencies."""
    if not shutil.which("dpkg-query"):
        return []
    depends: dict[str, list[str]] = {}
    fields = "${db:Status-Status}\t${Package}\t${Section}\t${Depends}\n"
    for line in _ask("dpkg-query", "--show", f"--showformat={fields}").splitlines():
        status, name, section, others = line.split("\t")
        if status == "installed" and (name in packages or not re.fullmatch(_UNUSED_PACKAGE, f"{section}/{name}")):
            depends[name] = re.findall(r"(?:^|[,|] )([^\s:,]+)", others)
    pending = {*packages, *re.findall(r"(?m)^[^\s:,]+", _ask("dpkg-query", "--search", *programs))}
    closure: set[str] = set()
    while pending := (pending & depends.keys()) - closure:
        closure |= pending
        pending = {other for name in pending for other in depends[name]}
    return re.findall(r"(?m)^/.*", _ask("dpkg-query", "--listfiles", *closure))


def _ask(*command: str) -> str:
    """Return the output of a query, which fails if it has no answer for one of its arguments."""
    return os.fsdecode(run_patiently(command, _TIMEOUT_S).stdout)
