"""`splitbrain heal`: clean up after killed harnesses."""

from __future__ import annotations

from click.exceptions import Exit

from splitbrain.harness.cleanup.heal import heal, heal_unrecorded
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.errors import UNKNOWN, VALID


def heal_command() -> None:
    """Undo the faults and remove the resources of runs whose harness was killed. Touches nothing else.

    Exits with 0 if everything was cleaned up, or 2 if something, such as a host, could not be reached. In that case,
    the next run retries the cleanup automatically.
    """
    terminal = Terminal()
    lines = list[str]()

    def say(line: str) -> None:
        lines.append(line)
        terminal.lines([line])

    complete = heal(say)
    complete = heal_unrecorded(say) and complete
    if not lines:
        terminal.lines(["nothing to heal"])
    raise Exit(VALID if complete else UNKNOWN)
