"""Choose the modules that a fork server imports for a program, so that the program starts in milliseconds.

These are the installed modules that the program imports unconditionally. The user's own modules are never preloaded,
since they may be edited between two runs. Nor is any library if the program changes `sys.path`, since it may want
another copy of one. The choice depends only on the source, so it is the same in every run.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final

_INSTALLED_DIRECTORY: Final = r"/(site|dist)-packages/?$"
_MAX_SCANNED_FILES: Final = 500
_SEARCH_PATH_USE: Final = rb"\bsys\.(meta_)?path\b|\baddsitedir\b|\bfrom sys import .*\bpath\b"


def find_preloads(arguments: Sequence[str], directory: Path, search_path: Sequence[str]) -> tuple[str, ...]:
    """Return the modules for a program with these arguments, which starts in the directory.

    The Python files of that directory are scanned too, because a program such as uvicorn may load them by name.
    """
    sources = [(path, "") for path in sorted(directory.glob("*.py"))]
    places = [str(directory), *search_path]
    if arguments[0] == "-m":  # the module itself is not imported: that might start a server
        main = _find_file(f"{arguments[1]}.__main__", places) or _find_file(arguments[1], places)
        package = arguments[1] if main and main.name == "__main__.py" else arguments[1].rpartition(".")[0]
        sources += [(main, package)] if main else []
    elif arguments[0] != "-c":
        sources.append((script := directory / arguments[0], ""))
        places[0] = str(script.parent)
    return find_installed_imports(sources, places)


def find_installed_imports(sources: Iterable[tuple[Path, str]], search_path: Sequence[str]) -> tuple[str, ...]:
    """Return the installed modules that these files import, directly or through other modules of the user.

    Each file comes with the name of its package.
    """
    pending, names = dict(sources), dict[str, None]()
    scanned: set[Path] = set()
    while pending and len(scanned) < _MAX_SCANNED_FILES:
        path = next(iter(pending))
        scanned.add(path)
        for name in _list_imports(path, pending.pop(path)):
            if _is_installed(name.partition(".")[0], search_path):
                names[name] = None
            elif (file := _find_file(name, search_path)) is not None and file not in scanned:
                pending[file] = name if file.name == "__init__.py" else name.rpartition(".")[0]
    if any(re.search(_SEARCH_PATH_USE, _read_source(path)) for path in scanned):
        return tuple(name for name in names if name.partition(".")[0] in ("splitbrain", *sys.stdlib_module_names))
    return tuple(names)


def _is_installed(package: str, search_path: Sequence[str]) -> bool:
    """Return whether the first place that has the package is the standard library or a directory of packages."""
    if package in ("splitbrain", *sys.builtin_module_names):
        return True
    for place in search_path:
        if _find_file(package, [place]) is not None:
            return bool(re.search(_INSTALLED_DIRECTORY, place)) or Path(place, "os.py").exists()
    return package in sys.stdlib_module_names and package != "__main__"


def _find_file(module: str, search_path: Sequence[str]) -> Path | None:
    relative = module.replace(".", "/")
    paths = (Path(place, name) for place in search_path for name in (f"{relative}/__init__.py", f"{relative}.py"))
    return next(filter(Path.is_file, paths), None)


def _read_source(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:  # the program will report it
        return b""


def _list_imports(path: Path, package: str) -> Sequence[str]:
    try:
        return _parse_imports(_read_source(path), package)
    except (SyntaxError, ValueError):  # the program will report it
        return ()


@lru_cache(maxsize=_MAX_SCANNED_FILES)
def _parse_imports(source: bytes, package: str) -> tuple[str, ...]:
    return tuple(name for statement in ast.parse(source).body for name in _list_names(statement, package))


def _list_names(statement: ast.stmt, package: str) -> Iterator[str]:
    """Yield the modules that a statement imports, and the names that it imports from them, which may be modules."""
    if isinstance(statement, ast.Import):
        yield from (alias.name for alias in statement.names)
    elif isinstance(statement, ast.ImportFrom) and (package or not statement.level):
        base = package.rsplit(".", statement.level - 1)[:1] if statement.level else []
        yield (module := ".".join(filter(None, [*base, statement.module])))
        yield from (f"{module}.{alias.name}" for alias in statement.names if alias.name != "*")
