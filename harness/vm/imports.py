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
from importlib.machinery import PathFinder
from importlib.util import find_spec, resolve_name
from pathlib import Path

_STANDARD_LIBRARY = Path(sysconfig.get_path("stdlib"))
_UNUSED = r"(site|dist)-packages|test|idlelib|tkinter|turtledemo|lib2to3|ensurepip|config-.*|__pycache__"


class Imports:
    """Collects whole installed distributions in `libraries`, and single modules of the user in `sources`."""

    def __init__(self) -> None:
        self.libraries: set[Path] = set()
        self.sources: set[Path] = set()
        self._seen: set[str] = set()
        self._records = [(each, "\n" + (each.read_text("RECORD") or "")) for each in metadata.distributions()]

    def add_source(self, path: Path, package: str = "") -> None:
        self.sources.add(path)
        for name in _list_imported(path, package):
            self.add_module(name)

    def add_module(self, name: str) -> None:
        top, *parts = name.split(".")
        with suppress(ImportError, ValueError):
            spec = find_spec(top)
            while spec is not None:
                file = Path(spec.origin) if spec.has_location and spec.origin else None
                if file and self._add_installed(top, file):
                    return
                if file and self._is_new(str(file)):
                    self.add_source(file, name.rsplit(".", len(parts) + (not spec.submodule_search_locations))[0])
                places = list(spec.submodule_search_locations or ())
                spec = PathFinder.find_spec(parts.pop(0), places) if parts else None

    def _add_installed(self, top: str, file: Path) -> bool:
        """Return whether the module belongs to a library, and add all of that."""
        if file.is_relative_to(_STANDARD_LIBRARY) and "site-packages" not in file.parts:
            return True
        if top == "splitbrain":  # without its metadata, which changes with every commit
            self.libraries.add(file.parent)
            self._add_requirements(metadata.distribution(top))
            return True
        for distribution, record in self._records:
            home = Path(str(distribution.locate_file("")))
            is_owner = file.is_relative_to(home) and f"\n{file.relative_to(home)}," in record
            if is_owner or ("\n__editable__" in record and top in str(distribution.read_text("top_level.txt")).split()):
                self._add_distribution(distribution)
                return is_owner
        return False

    def _add_distribution(self, distribution: metadata.Distribution) -> None:
        if self._is_new(record := distribution.read_text("RECORD") or ""):
            for name, *_ in csv.reader(record.splitlines()):
                if not re.search(r"\.pyc$|^\.\./|/tests/|\.dist-info/(?!METADATA|entry_points)", name):
                    self.libraries.add(Path(str(distribution.locate_file(name))))
            self._add_requirements(distribution)

    def _add_requirements(self, distribution: metadata.Distribution) -> None:
        for requirement in filter(self._is_new, distribution.requires or ()):
            if "extra" not in requirement.partition(";")[2]:
                with suppress(metadata.PackageNotFoundError):
                    self._add_distribution(metadata.distribution(re.split(r"[^\w.-]", requirement)[0]))

    def _is_new(self, key: str) -> bool:
        is_new = key not in self._seen
        self._seen.add(key)
        return is_new

    def list_runtime(self) -> Iterator[Path]:
        """Yield the standard library, and the files through which the interpreter finds the other modules."""
        yield Path(sys.prefix, "pyvenv.cfg")
        yield from (path for path in _STANDARD_LIBRARY.iterdir() if not re.fullmatch(_UNUSED, path.name))
        parents = {str(parent) for path in {*self.libraries, *self.sources} for parent in path.parents}
        for directory in [*site.getsitepackages(), site.getusersitepackages()]:
            yield from (path for path in Path(directory).glob("*.pth") if parents & {*path.read_text().splitlines()})


def _list_imported(path: Path, package: str) -> Iterator[str]:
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
    sys.path[:] = [*(entry for entry in sys.path if entry != str(Path(__file__).resolve().parent)), *path]
    imports = Imports()
    for name in modules:
        imports.add_module(name)
    for script in map(Path, scripts):
        sys.path.insert(0, str(script.resolve().parent))
        imports.add_source(script)
        del sys.path[0]
    answer = [find_interpreter(), [*imports.libraries, *imports.list_runtime()], [*imports.sources]]
    json.dump(answer, sys.stdout, default=str)


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
