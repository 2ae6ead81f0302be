"""The progress of a campaign: a bar on a terminal, plain lines elsewhere."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from types import TracebackType

from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn

from splitbrain.checkers.history.display import pluralize
from splitbrain.harness.commands.console import output
from splitbrain.harness.safety import escape
from splitbrain.harness.stored_runs.row import FINISHED_OUTCOMES, Outcome, Row, count_outcomes

_STATUS_INTERVAL_S = 10.0
_COLOURS = {Outcome.INVALID: "red", Outcome.CRASH: "red"}


class CampaignProgress:
    """A context manager that shows the progress; a `harness.campaign.runner.ProgressListener`."""

    def __init__(
        self,
        title: str,
        clock: Callable[[], float] = time.monotonic,
        console: Console | None = None,
        wall_s: float | None = None,
    ) -> None:
        self._wall_s = wall_s
        self._console = console or output.console(stderr=True)
        self._title = title
        self._clock = clock
        self._start_time = self._last_status_time = clock()
        self._planned = 0
        self._resumed_count = 0
        self._counts: dict[str, int] = {}
        columns = (
            TextColumn("{task.description}", markup=False),
            BarColumn(bar_width=20),
            MofNCompleteColumn(),
            TextColumn("{task.fields[state]}", markup=False),
            TextColumn("{task.fields[failed]}", style="red", markup=False),
        )
        self._bar = Progress(*columns, console=self._console, transient=True, disable=not self._console.is_terminal)
        self._task: TaskID | None = None

    def __enter__(self) -> CampaignProgress:
        self._bar.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._bar.stop()

    def campaign_started(self, planned: int, rows: Sequence[Row]) -> None:
        """Start showing progress. `rows` are the runs that were completed before the campaign was resumed."""
        self._planned = planned
        self._resumed_count = len(rows)
        self._counts = count_outcomes(rows)
        self._start_time = self._last_status_time = self._clock()
        self._task = self._bar.add_task(
            escape.terminal(self._title), total=planned, completed=len(rows), state="", failed=""
        )
        done = f", {len(rows)} already completed" if rows else ""
        self.say(f"{self._title}: {planned} {pluralize('run', planned)}{done}")

    def run_ended(self, row: Row) -> None:
        """Count the run and update the progress display. Print a line unless the run was valid or interrupted."""
        if row.verdict in FINISHED_OUTCOMES:
            self._counts[row.verdict] += 1
        if row.verdict not in (Outcome.VALID, Outcome.INTERRUPTED):
            outcome = row.ended if row.verdict is Outcome.CRASH else row.verdict.value
            self._print(f"{outcome}: {row.run}: {row.bare_reason}", _COLOURS.get(row.verdict, "yellow"))
            if self._task is not None and row.verdict in _COLOURS:
                self._bar.update(self._task, failed=_format_last_failure(row, outcome))
        if self._task is not None:
            self._bar.update(self._task, completed=sum(self._counts.values()), state=self.state())
        if not self._console.is_terminal and self._clock() - self._last_status_time >= _STATUS_INTERVAL_S:
            self._last_status_time = self._clock()
            self.say(f"{sum(self._counts.values())} of {self._planned}: {self.state()}")

    def say(self, notice: str) -> None:
        """Print a notice, dimmed."""
        self._print(notice, "dim")

    def _print(self, text: str, style: str) -> None:
        self._console.print(escape.terminal(text), style=style)

    def state(self) -> str:
        """Return the counts by verdict, the runs per minute and the time left."""
        completed = sum(self._counts.values()) - self._resumed_count
        counts = ", ".join(f"{count} {name}" for name, count in self._counts.items() if count)
        seconds = self._clock() - self._start_time
        if not completed or seconds <= 0:
            return counts
        run_s = seconds / completed
        left_s = (self._planned - self._resumed_count - completed) * run_s
        if self._wall_s is not None:
            left_s = min(left_s, max(self._wall_s - seconds, 0) + run_s)  # the last runs start within the budget
        return f"{counts}; {60 * completed / seconds:.0f} runs/min; {format_duration(left_s)} left"


def _format_last_failure(row: Row, outcome: str) -> str:
    return escape.terminal(f"last failure: {row.run.rpartition('/')[2]}, {outcome}")


def format_duration(seconds: float) -> str:
    """Return a duration such as `40 s`, `5 min` or `2 h 10 min`."""
    minutes = round(seconds / 60)
    if seconds < 90:
        return f"{seconds:.0f} s"
    return f"{minutes} min" if minutes < 90 else f"{minutes // 60} h {minutes % 60} min"
