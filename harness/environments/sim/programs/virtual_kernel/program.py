"""Run a program's main module as `python` does, from its arguments to its exit."""

from __future__ import annotations

import atexit
import builtins
import gc
import io
import os
import sys
from contextlib import suppress
from types import ModuleType
from typing import NoReturn

from . import channel as channel
from . import preload


def run(arguments: list[str], search_path: list[str]) -> NoReturn:
    """Run `FILE ...`, `-m MODULE ...` or `-c CODE ...`. The directories of `search_path` precede the usual ones."""
    import threading

    sys.path[:0] = map(os.path.abspath, search_path)
    try:
        _execute(arguments)
        status = 0
    except SystemExit as end:
        status = end.code if isinstance(end.code, int) else int(end.code is not None)
        if not isinstance(end.code, int | None):
            print(end.code, file=sys.stderr)
    except BaseException as error:  # noqa: BLE001 - it is reported as `python` would
        _report(error)
        status = 1
    preload.check_search_path()
    with suppress(BaseException):
        vars(threading)["_shutdown"]()
    atexit._run_exitfuncs()
    _flush_files()
    channel.exit_process(status & 0xFF)


def _execute(arguments: list[str]) -> None:
    import runpy

    main = sys.modules["__main__"] = ModuleType("__main__")
    vars(main)["__builtins__"] = builtins
    if arguments[0] == "-m":
        sys.argv[:] = ["-m", *arguments[2:]]
        _add_first_directory(os.getcwd())
        vars(runpy)["_run_module_as_main"](arguments[1])
    elif arguments[0] == "-c":
        sys.argv[:] = ["-c", *arguments[2:]]
        _add_first_directory("")
        exec(compile(arguments[1], "<string>", "exec", dont_inherit=True), vars(main))
    elif os.path.isdir(arguments[0]) or arguments[0].endswith((".zip", ".pyz")):
        sys.argv[:] = arguments
        sys.path.insert(0, os.path.abspath(arguments[0]))
        vars(runpy)["_run_module_as_main"]("__main__", alter_argv=False)
    else:
        sys.argv[:] = arguments
        main.__file__ = os.path.abspath(arguments[0])
        _add_first_directory(os.path.dirname(os.path.realpath(arguments[0])))
        with open(arguments[0], "rb") as file:
            source = file.read()
        exec(compile(source, main.__file__, "exec", dont_inherit=True), vars(main))


def _add_first_directory(directory: str) -> None:
    if not sys.flags.safe_path:
        sys.path.insert(0, directory)


def _report(error: BaseException) -> None:
    """Print the traceback of an uncaught exception, without the frames of this module."""
    import traceback

    frames = error.__traceback__
    while frames is not None and frames.tb_frame.f_globals is globals():
        frames = frames.tb_next
    if isinstance(error, ImportError) and (error.name or "").partition(".")[0] == "uvloop":
        stack = [(frame.f_code.co_filename, line) for frame, line in traceback.walk_tb(frames)]
        channel.refuse("it needs uvloop, whose event loop is written in C", stack[::-1])
    sys.excepthook(type(error), error.with_traceback(frames), frames)


def _flush_files() -> None:
    """Write what is buffered in files that were never closed, as the interpreter does when it shuts down."""
    for candidate in (*gc.get_objects(), sys.stdout, sys.stderr):
        if type(candidate) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with suppress(OSError, ValueError):
                candidate.flush()
