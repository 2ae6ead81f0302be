"""List the files that Python code imports, even lazily, without running it.

This is a script for the standard library alone, because a node or a client may use another Python than the harness.
Its argument and its output are JSON.
"""

from __future__ import annotations

import ast
import csv
import json
import re
import site
import sys
import sysconfig
from collections.abc import Iterator
from contextlib import suppress
from importlib import metadata
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec, resolve_name
from pathlib import Path

_STANDARD_LIBRARY = Path(sysconfig.get_path("stdlib"))
_UNUSED = r"(site|dist)-packages|test|idlelib|tkinter|turtledemo|lib2to3|ensurepip|config-.*|__pycache__"
"""The entries in the standard library's directory that are left out, such as `config-3.11-x86_64-linux-gnu`."""
_UNUSED_IN_DISTRIBUTION = r"\.pyc$|^\.\./|/tests/|\.dist-info/(?!METADATA|entry_points)"
"""The files of a distribution that are left out, such as `../../../bin/kv` and `kv-1.0.dist-info/RECORD`."""


class Imports:
    """The imports that the guest needs.

    `libraries` has whole installed distributions, and `sources` has single modules of the user.
    """

    def __init__(self) -> None:
        self.libraries: set[Path] = set()
        self.sources: set[Path] = set()
        self._seen: set[str] = set()
        self._records = [(each, "\n" + (each.read_text("RECORD") or "")) for each in metadata.distributions()]
        """Each distribution with the list of its files, in which every `path,hash,size` follows a newline."""

    def add_source(self, path: Path, package: str = "") -> None:
        """Add a file of the user and what it imports. Its relative imports start from `package`."""
        self.sources.add(path)
        for name in _list_imported(path, package):
            self.add_module(name)

    def add_module(self, name: str) -> None:
        """Add `a`, `a.b` and `a.b.c` for the name `a.b.c`, as far as these are modules."""
        parts = name.split(".")
        with suppress(ImportError, ValueError):
            for depth, spec in enumerate(_find_specs(parts), 1):
                if not (spec.has_location and spec.origin):  # a built-in module or a namespace package
                    continue
                file = Path(spec.origin)
                if self._add_installed(parts[0], file):
                    return
                if self._visit(str(file)):
                    is_package = bool(spec.submodule_search_locations)
                    package = parts[:depth] if is_package or depth == 1 else parts[: depth - 1]
                    self.add_source(file, ".".join(package))

    def _add_installed(self, top: str, file: Path) -> bool:
        """If the file of a module below `top` belongs to a library, add the whole library and return True."""
        if file.is_relative_to(_STANDARD_LIBRARY) and "site-packages" not in file.parts:
            return True  # `list_runtime` has it
        if top == "splitbrain":  # without its metadata, which changes with every commit
            self.libraries.add(file.parent)
            self._add_requirements(metadata.distribution(top))
            return True

        for distribution, record in self._records:
            home = Path(str(distribution.locate_file("")))
            if file.is_relative_to(home) and f"\n{file.relative_to(home)}," in record:
                self._add_distribution(distribution)
                return True
            is_editable = "\n__editable__" in record
            if is_editable and top in str(distribution.read_text("top_level.txt")).split():
                # Its files only point to the user's sources, which still have to be added one by one.
                self._add_distribution(distribution)
                return False
        return False

    def _add_distribution(self, distribution: metadata.Distribution) -> None:
        record = distribution.read_text("RECORD") or ""
        if not self._visit(record):
            return
        for name, *_ in csv.reader(record.splitlines()):
            if not re.search(_UNUSED_IN_DISTRIBUTION, name):
                self.libraries.add(Path(str(distribution.locate_file(name))))
        self._add_requirements(distribution)

    def _add_requirements(self, distribution: metadata.Distribution) -> None:
        """Add the installed distributions that this one always needs."""
        for requirement in distribution.requires or ():  # such as `dask>=2024.1; extra == "cluster"`
            name = re.split(r"[^\w.-]", requirement)[0]
            is_optional = "extra" in requirement.partition(";")[2]
            if self._visit(requirement) and not is_optional:
                with suppress(metadata.PackageNotFoundError):
                    self._add_distribution(metadata.distribution(name))

    def _visit(self, key: str) -> bool:
        """Mark a file, a record or a requirement as seen, and return whether it is new."""
        is_new = key not in self._seen
        self._seen.add(key)
        return is_new

    def list_runtime(self) -> Iterator[Path]:
        """Yield the standard library, and the files through which the interpreter finds the other modules."""
        yield Path(sys.prefix, "pyvenv.cfg")
        yield from (path for path in _STANDARD_LIBRARY.iterdir() if not re.fullmatch(_UNUSED, path.name))

        used_directories = {str(parent) for path in self.libraries | self.sources for parent in path.parents}
        for directory in [*site.getsitepackages(), site.getusersitepackages()]:
            for path_file in Path(directory).glob("*.pth"):
                if used_directories.intersection(path_file.read_text().splitlines()):
                    yield path_file


def _find_specs(parts: list[str]) -> Iterator[ModuleSpec]:
    """Yield the module for each part of a dotted name. `find_spec` of the whole name would run its parents."""
    top, *rest = parts
    spec = find_spec(top)
    while spec is not None:
        yield spec
        if not rest:
            return
        spec = PathFinder.find_spec(rest.pop(0), list(spec.submodule_search_locations or ()))


def _list_imported(path: Path, package: str) -> Iterator[str]:
    """Yield the absolute names that the file imports. `from a import b` gives `a.b`, since `b` may be a module."""
    for node in parse(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            with suppress(ImportError):
                module = resolve_name("." * node.level + (node.module or ""), package)
                yield from (f"{module}.{alias.name}" for alias in node.names)


def parse(path: Path) -> list[ast.AST]:
    """Return the nodes of a Python file; none for any other file."""
    try:
        return list(ast.walk(ast.parse(path.read_bytes())))
    except (SyntaxError, ValueError, OSError):
        return []


def find_interpreter() -> str:
    """Return the same path for each of the interpreter's names."""
    versioned = Path(sys.executable).with_name(f"python{sysconfig.get_python_version()}")
    return str(versioned) if versioned.exists() else sys.executable


def main(scripts: list[str], modules: list[str], path: list[str]) -> None:
    """Print the interpreter, libraries and sources that the scripts and modules need. `path` is searched too."""
    own_directory = str(Path(__file__).resolve().parent)  # its modules would hide the user's of the same names
    sys.path[:] = [entry for entry in sys.path if entry != own_directory] + path

    imports = Imports()
    for name in modules:
        imports.add_module(name)
    for script in map(Path, scripts):
        sys.path.insert(0, str(script.resolve().parent))
        imports.add_source(script)
        del sys.path[0]

    libraries = [*imports.libraries, *imports.list_runtime()]
    json.dump([find_interpreter(), libraries, list(imports.sources)], sys.stdout, default=str)


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
