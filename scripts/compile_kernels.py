"""Compile the checker's kernels with Cython, into one abi3 extension module for each algorithm.

The default directory is the one from which a checkout loads them. Modules that are up to date there are not compiled
again. The environment variables CC and CFLAGS choose the C compiler and add options. If compiling fails, this only
warns, since the kernels also run as plain Python. SPLITBRAIN_COMPILE=require makes that an error, and
SPLITBRAIN_COMPILE=never skips compiling.

The C compiler can inline a function, or fold a constant, only within one module. So the definitions in an algorithm's
source files are joined into one file, after declarations of their types and constants.

When you write a kernel, follow these rules:

- `@cython.ccall` marks a function that Python calls, `@cython.cfunc` marks a function that only kernels call, and
  `@cython.cclass` marks a class that holds data, like a C struct. Nothing else in the file is compiled, but a kernel
  may call the Python functions that its file imports.
- Annotate arguments with the types of c_types.py. Cython infers the types of most local variables, but a variable that
  holds the result of a comparison must be annotated as `Bool`.
- Integer constants with upper-case names become C constants. Integer variables have 64 bits and wrap around, but an
  integer literal has only 32 bits. So `1 << n` can overflow. Write `ONE << n` instead.
- Keep every array index within bounds, and never use a negative one. Bounds checks are turned off in most of the
  compiled search, so a wrong index corrupts memory. `make fuzz-kernels` finds such indexes.
"""

import argparse
import ast
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from importlib.metadata import version
from pathlib import Path
from types import ModuleType
from zlib import crc32

ROOT = Path(__file__).resolve().parent.parent
IN_CHECKOUT = ROOT / "src" / "splitbrain" / "compiled"
SUFFIX = ".abi3.so"
MEMORY_VIEWS = "memory_views"  # Cython's own support code, which all the modules share
TIMEOUT_S = 1800

DECLARATIONS = """\
import cython
from splitbrain.checkers.kernels import c_types

ctypedef long long Word
ctypedef bint Bool
ctypedef object Object
ctypedef long long[::1] Words
ctypedef int[::1] HalfWords
ctypedef const unsigned char[::1] Bytes
ctypedef unsigned char[::1] WritableBytes

cdef inline Words make_array(Word size, Word value=0):
    return c_types.make_array(size, value)
"""
DIRECTIVES = {
    "language_level": 3,
    "infer_types": True,
    "wraparound": False,  # a negative index is out of bounds
    "initializedcheck": False,
    "auto_pickle": False,
    "binding": False,
}
# Only in the search do the kernels take most of the time. Checking its indexes would make it half as slow again. The
# other modules check theirs, and are optimized less, which shortens the build.
FULLY_OPTIMIZED = {"search"}
C_FLAGS = (
    *("-fPIC", "-DNDEBUG", "-DPy_LIMITED_API=0x030B0000"),
    "-fwrapv",  # hash functions overflow
    "-DCYTHON_CLINE_IN_TRACEBACK=0",
    *(("-bundle", "-undefined", "dynamic_lookup") if sys.platform == "darwin" else ("-shared", "-s")),
)

# splitbrain is not installed while its wheel is built, and an archive of the sources lacks the symlinks in src/.
sys.modules["splitbrain"] = ModuleType("splitbrain")
sys.modules["splitbrain"].__path__ = [str(ROOT)]

from splitbrain.checkers.kernels.loader import CHECKERS, PACKAGE, SOURCES, compute_checksum, source_path  # noqa: E402


def list_definitions(module: str) -> Iterator[str]:
    """Yield the text of each function and class that has one of Cython's decorators."""
    text = source_path(module).read_text()
    for node in ast.parse(text).body:
        decorators = node.decorator_list if isinstance(node, ast.FunctionDef | ast.ClassDef) else []
        if decorators and ast.unparse(decorators[0]).startswith("cython."):
            definition = "\n".join(text.splitlines()[decorators[0].lineno - 1 : node.end_lineno])
            # A compiled loop over a history ends too soon to need the clock.
            yield re.sub(r" in interruptible\((.*)\):", r" in \1:", definition)


def collect_constants(modules: tuple[str, ...]) -> dict[str, int]:
    """Return the integer constants that the modules define or import."""
    constants: dict[str, int] = {}
    for module in modules:
        for name, value in vars(import_module(CHECKERS + module)).items():
            if name.isupper() and type(value) is int and constants.setdefault(name, value) != value:
                raise ValueError(f"{name} in {module} differs from {name} in another kernel of the same algorithm")
    return constants


def list_dependencies(modules: tuple[str, ...], constants: dict[str, int]) -> list[str]:
    """Return the modules, and those from which they import constants."""
    imported = (
        node.module.removeprefix(CHECKERS)
        for module in modules
        for node in ast.parse(source_path(module).read_text()).body
        if isinstance(node, ast.ImportFrom) and node.module and any(alias.name in constants for alias in node.names)
    )
    return sorted({*modules, *imported})


def list_python_imports(modules: tuple[str, ...], definitions: str, constants: dict[str, int]) -> Iterator[str]:
    """Yield statements that import the Python objects that the definitions use from outside the kernels."""
    used = {node.id for node in ast.walk(ast.parse(definitions)) if isinstance(node, ast.Name)} - constants.keys()
    declared = tuple(CHECKERS + module for module in (*modules, "kernels"))
    for module in modules:
        for node in ast.parse(source_path(module).read_text()).body:
            if isinstance(node, ast.ImportFrom) and not str(node.module).startswith(declared):
                yield from (f"from {node.module} import {alias.name}" for alias in node.names if alias.name in used)


def join_sources(modules: tuple[str, ...]) -> str:
    """Return the one source file of an extension module."""
    constants = collect_constants(modules)
    dependencies = list_dependencies(modules, constants)
    definitions = "\n\n\n".join(definition for module in modules for definition in list_definitions(module))
    declared_constants = (f'    Word {name} "({value}LL)"' for name, value in constants.items())
    parts = (
        DECLARATIONS,
        "\n".join(sorted(set(list_python_imports(modules, definitions, constants)))),
        f"DEPENDENCIES, CHECKSUM = {dependencies!r}, {compute_checksum(dependencies)}",
        "\n".join(("cdef extern from *:", *declared_constants, "    pass")),
        definitions,
    )
    return "\n\n\n".join(parts) + "\n"


def translate_to_c(name: str, source: str, directory: Path) -> Path:
    """Run Cython, and return the C file."""
    from Cython.Build.SharedModule import generate_shared_module
    from Cython.Compiler.Main import CompilationOptions, compile_single, default_options

    c_file, source_file = directory / f"{name}.c", directory / f"{name}.pyx"
    options = CompilationOptions(
        default_options, compiler_directives={**DIRECTIVES, "boundscheck": name not in FULLY_OPTIMIZED}
    )
    if name == MEMORY_VIEWS:
        options.shared_c_file_path = str(c_file)
        generate_shared_module(options)
        return c_file
    source_file.write_text(source)
    options.shared_utility_qualified_name = f"{PACKAGE}.{MEMORY_VIEWS}"
    if compile_single(str(source_file), options, f"{PACKAGE}.{name}").num_errors:
        sys.exit(f"Cython found the errors above in {name}.pyx, which joins {', '.join(SOURCES[name])}")
    return c_file


def compile_c(c_file: Path) -> Path:
    """Run the C compiler, and return the extension module."""
    compiler, more_flags = shlex.split(os.environ.get("CC", "cc")), shlex.split(os.environ.get("CFLAGS", ""))
    output, headers = c_file.with_suffix(SUFFIX), sysconfig.get_path("include")
    level = "-O2" if c_file.stem in FULLY_OPTIMIZED else "-O1"
    command = [*compiler, level, *C_FLAGS, f"-I{headers}", *more_flags, str(c_file), "-o", str(output)]
    subprocess.run(command, check=True, timeout=TIMEOUT_S)
    return output


def describe_build(source: str, module: Path) -> str:
    """Return everything on which an extension module depends, and its checksum."""
    machine = (
        version("cython"),
        sysconfig.get_platform(),
        platform.libc_ver(),
        os.environ.get("CC"),
        os.environ.get("CFLAGS"),
    )
    return f"# {crc32(module.read_bytes())} {machine} {DIRECTIVES} {FULLY_OPTIMIZED} {C_FLAGS}\n{source}"


def is_up_to_date(name: str, source: str) -> bool:
    """Return whether the checkout has this extension module, intact and built from the same source in the same way."""
    module, record = IN_CHECKOUT / (name + SUFFIX), IN_CHECKOUT / f"{name}.txt"
    return module.exists() and record.exists() and record.read_text() == describe_build(source, module)


def install(name: str, module: Path, source: str, destination: Path) -> None:
    """Put an extension module in place. It is renamed, since overwriting it would crash the processes that use it."""
    destination.mkdir(exist_ok=True)
    draft = destination / f"{name}.{os.getpid()}.tmp"
    try:
        shutil.copy(module, draft)
        draft.replace(destination / (name + SUFFIX))
    finally:
        draft.unlink(missing_ok=True)
    if destination == IN_CHECKOUT:
        (destination / f"{name}.txt").write_text(describe_build(source, module))


def build(destination: Path) -> None:
    """Write all extension modules to the directory."""
    sources = {MEMORY_VIEWS: "", **{name: join_sources(modules) for name, modules in SOURCES.items()}}
    modules = {name: IN_CHECKOUT / (name + SUFFIX) for name, source in sources.items() if is_up_to_date(name, source)}
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(os.cpu_count()) as pool:
        outdated = [name for name in sources if name not in modules]
        if outdated:
            probe = Path(directory, "probe.c")  # without a compiler, fail before Cython has taken its time
            probe.write_text('#include <Python.h>\n_Static_assert(sizeof(long) == 8, "kernels need 64 bits");\n')
            compile_c(probe)
            print("compiling the kernels:", ", ".join(outdated), file=sys.stderr)
        c_files = (translate_to_c(name, sources[name], Path(directory)) for name in outdated)
        modules.update(zip(outdated, pool.map(compile_c, c_files), strict=True))
        for name, module in modules.items():
            if module.parent != destination:
                install(name, module, sources[name], destination)


def main() -> None:
    """Compile as SPLITBRAIN_COMPILE says."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directory", nargs="?", type=Path, default=IN_CHECKOUT)
    destination = parser.parse_args().directory
    mode = os.environ.get("SPLITBRAIN_COMPILE", "")
    if mode not in ("", "require", "never"):
        sys.exit(f"SPLITBRAIN_COMPILE={mode}: expected require or never, or unset it to compile if possible")
    try:
        if mode != "never":
            build(destination)
    except ImportError as error:
        sys.exit(f"{error}; run `make setup`, or `pip install --editable .` again")
    except (OSError, subprocess.SubprocessError) as error:
        message = f"the checker's kernels were not compiled, which takes a C compiler and Python's headers: {error}"
        if mode == "require":
            sys.exit(message)
        print(f"warning: {message}", file=sys.stderr)


if __name__ == "__main__":
    main()
