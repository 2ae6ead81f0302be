"""The output of commands: notices on stderr, results on stdout, tables, and a progress bar.

Text may come from untrusted files, so it is escaped here, once: no markup, emoji, control character or CI runner
command gets through. Colours are omitted in a pipe and under NO_COLOR.

`streams` handles write errors, and what other code prints.
"""

from __future__ import annotations

import os
import re
import sys
import textwrap
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import TYPE_CHECKING, TextIO

from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.safety import escape
from splitbrain.harness.safety.placeholders import FREE_TEXT_OPTIONS

if TYPE_CHECKING:
    from rich.console import Console

    from splitbrain.checkers.result import Verdict

_COLOURS = {"valid": "green", "invalid": "red", "unknown": "yellow"}
_BATCH_LINES = 1000
"""A timeline can have a million lines, which would take long to print one by one."""
_REFRESH_S = 0.25
_MIN_COLUMN_WIDTH = 12
"""The width to which a column may shrink so that others stay whole."""
_COLUMN_GAP = 2

_SURROGATES = "[\ud800-\udfff]"
_NOT_PLAIN = "[\x7f-\x9f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\U000e0000-\U000e007f]"
_NOT_ASCII = "[^\n -~]"
_COMMAND_IN_JSON = f"{escape.SERVICE_MESSAGE}|{escape.SECTION_MARKER}"
"""A backslash would change the value of a string, but an escape of JSON does not."""

Cell = str | tuple[str, ...]
"""One line of text, or several."""


def one_line(text: str) -> str:
    """Return the text with its lines joined by spaces."""
    return " ".join(text.splitlines())


def printable(text: str) -> str:
    """Return the text with everything replaced that UTF-8 cannot encode, such as stray bytes in a file name."""
    return re.sub(_SURROGATES, "\ufffd", text)


def console(stderr: bool = False) -> Console:
    """Return a console that prints text as it is: no markup, no emoji, no wrapping."""
    from rich.console import Console

    return Console(stderr=stderr, markup=False, emoji=False, highlight=False, soft_wrap=True)


def _has_styles(stream: TextIO) -> bool:
    """Return whether to use colours: the stream is a terminal, or `FORCE_COLOR` is set."""
    return stream.isatty() or "FORCE_COLOR" in os.environ


def _print(text: str, *, stderr: bool = False, style: str = "") -> None:
    """Print a line. rich is imported only if styles are shown, since importing it takes longer than many commands."""
    stream = sys.stderr if stderr else sys.stdout
    if _has_styles(stream):
        console(stderr).print(text, style=style)
    else:
        print(text, file=stream)


def _hide_secrets(text: str) -> str:
    """A run hides its own secrets, but the user's code and options may also cause a message outside any run."""
    from splitbrain.harness.safety.hiding import find_given_secrets

    return find_given_secrets().hide(text)


class Terminal:
    """The terminal of one command. With `json`, stdout has nothing but the one object that the command prints."""

    def __init__(self, json: bool = False) -> None:
        self.json = json

    def say(self, notice: str) -> None:
        """Print a notice about progress."""
        _print(escape.terminal(_hide_secrets(notice)), stderr=True, style="dim")

    def error(self, message: str) -> None:
        """Print a one-line error message to stderr."""
        _print(escape.terminal(f"splitbrain: {one_line(_hide_secrets(message))}"), stderr=True)

    def best_effort(self, label: str, step: Callable[[], None]) -> None:
        """Run a step that follows a verdict. If it fails, that is reported and the verdict stands."""
        try:
            step()
        except (UsageError, EnvironmentFailure) as error:
            self.error(str(error))
        except Exception as error:  # noqa: BLE001 - see above
            reason = error.strerror if isinstance(error, OSError) and error.strerror else repr(error)
            self.error(f"{label}: {reason}")

    def crash(self, error: BaseException) -> None:
        """Print the traceback of an unexpected exception."""
        for line in _hide_secrets("".join(traceback.format_exception(error))).rstrip("\n").split("\n"):
            _print(escape.terminal(line), stderr=True)

    def lines(self, lines: Iterable[str], style: str = "") -> None:
        """Print lines of the result."""
        remaining = map(escape.terminal, lines)
        while batch := list(islice(remaining, _BATCH_LINES)):
            _print("\n".join(batch), style=style)

    def document(self, content: object) -> None:
        """Print the one object of `--json`, on one line."""
        import msgspec

        encoded = msgspec.json.encode(content)
        if any(f'"{name}":"'.encode() in encoded for name in FREE_TEXT_OPTIONS):
            from splitbrain.harness.safety.hiding import hide_options_in_json

            encoded = hide_options_in_json(encoded)
        self._print_json(encoded)

    def pretty_json(self, document: bytes) -> None:
        """Print a JSON document, indented. Raises `msgspec.DecodeError` if it is not one."""
        import msgspec

        msgspec.json.decode(document)
        self._print_json(msgspec.json.format(document, indent=2))

    def _print_json(self, document: bytes) -> None:
        """Print JSON, with escapes for what a terminal or a CI runner would act on or the output cannot encode."""
        encodes_all = (getattr(sys.stdout, "encoding", None) or "utf-8").lower().replace("-", "").startswith("utf")
        text = re.sub(_NOT_PLAIN if encodes_all else _NOT_ASCII, _escape_for_json, document.decode())
        print(re.sub(_COMMAND_IN_JSON, _escape_for_json, text))

    def runner_commands(self, commands: Sequence[str]) -> None:
        """Print commands for the CI runner that reads the output; the caller has escaped them."""
        # The text stream lets no command through.
        sys.stderr.flush()
        sys.stderr.buffer.write("".join(f"{command}\n" for command in commands).encode())
        sys.stderr.buffer.flush()

    def verdict(self, verdict: Verdict, sentence: str) -> None:
        """Print the last line, in the colour of the verdict."""
        self.lines([sentence], style=f"bold {_COLOURS[verdict]}")

    def table(
        self,
        titles: Sequence[str],
        rows: Sequence[Sequence[Cell]],
        whole: Sequence[str] = (),
        colours: Mapping[str, str] | None = None,
        piped_width: int | None = None,
    ) -> None:
        """Print a table. Columns named in `whole` are never cut or wrapped; on a terminal the others shrink instead.

        In a pipe each row is one line, unless `piped_width` sets a width to wrap at. `colours` maps a cell's text to
        its style.
        """
        escaped_rows = [[_escape_cell(cell) for cell in row] for row in rows]
        if piped_width is None and not _has_styles(sys.stdout) and _print_plain_table(titles, escaped_rows):
            return
        from rich.cells import cell_len
        from rich.table import Table
        from rich.text import Text

        table = Table(box=None, pad_edge=False, header_style="bold")
        for title in titles:
            table.add_column(title, overflow="fold", no_wrap=title in whole)
        for row in escaped_rows:
            table.add_row(*(Text("\n".join(cell), style=(colours or {}).get("\n".join(cell), "")) for cell in row))
        widths = [
            max(cell_len(line) for line in [title, *(line for row in escaped_rows for line in row[column])])
            for column, title in enumerate(titles)
        ]
        output = console()
        if output.is_terminal:
            pairs = zip(titles, widths, strict=True)
            needed = sum(width if title in whole else min(width, _MIN_COLUMN_WIDTH) for title, width in pairs)
            width = max(output.width, needed + _COLUMN_GAP * len(titles))
        else:
            width = piped_width or sum(widths) + _COLUMN_GAP * len(titles)
        output.width = width
        output.print(table, soft_wrap=False)

    @contextmanager
    def status(self, title: str) -> Iterator[Callable[[str], None]]:
        """Print the title, and yield a function that rewrites one line below it, on a terminal only."""
        self.say(title)

        def show(text: str) -> None:
            if sys.stderr.isatty():
                width = os.get_terminal_size(sys.stderr.fileno()).columns or 80
                line = textwrap.shorten(escape.terminal(text), max(width - 1, _MIN_COLUMN_WIDTH), placeholder=" ...")
                print(f"\r{line}\x1b[K", end="", file=sys.stderr, flush=True)

        try:
            yield show
        finally:
            show("")

    @contextmanager
    def progress(self, title: str, seconds: float, now_ns: Callable[[], int]) -> Iterator[None]:
        """Show a bar that follows a clock up to `seconds` while the body runs; without a terminal, print one line."""
        if not sys.stderr.isatty():
            self.say(f"{title}: {seconds:g} s")
            yield
            return
        from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

        columns = (TextColumn("{task.description}", markup=False), BarColumn(), TimeElapsedColumn())
        ended = threading.Event()
        with Progress(*columns, console=console(stderr=True), transient=True) as bar:
            task = bar.add_task(escape.terminal(title), total=seconds)

            def follow() -> None:
                while not ended.wait(_REFRESH_S):
                    bar.update(task, completed=min(seconds, now_ns() / 1e9))

            follower = threading.Thread(target=follow, daemon=True)
            follower.start()
            try:
                yield
            finally:
                ended.set()
                follower.join()


def _print_plain_table(titles: Sequence[str], rows: Sequence[Sequence[list[str]]]) -> bool:
    """Print a table as rich would in a pipe, and return True, if each cell is one line of ASCII.

    rich needs a millisecond for each row, which is a large part of the time that it takes to check a short history.
    """
    if not all(len(cell) == 1 and cell[0].isascii() for row in rows for cell in row):
        return False
    lines = [titles, *([cell[0] for cell in row] for row in rows)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    print("\n".join((" " * _COLUMN_GAP).join(map(str.ljust, line, widths)) for line in lines))
    return True


def _escape_cell(cell: Cell) -> list[str]:
    """Return the lines of a table cell, escaped for a terminal."""
    return [escape.terminal(line) for line in ((cell,) if isinstance(cell, str) else cell)]


def _escape_for_json(match: re.Match[str]) -> str:
    """Return the matched text as JSON escapes, one per UTF-16 code unit."""
    units = match[0].encode("utf-16-be")
    return "".join(f"\\u{int.from_bytes(units[i : i + 2]):04x}" for i in range(0, len(units), 2))
