"""`splitbrain heal`: clean up after runs that were killed."""

from __future__ import annotations

from click.exceptions import Exit

from splitbrain.harness.cleanup.heal import heal, heal_unrecorded
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.errors import UNKNOWN, VALID


def heal_command() -> None:
    """Undo the faults and remove the nodes of runs that were killed before they could clean up.

        splitbrain heal

    Each run writes what it changes to an undo log in $SPLITBRAIN_STATE/ledger, and the command removes only what such
    runs have left. It never disturbs a run in progress. You must undo custom faults yourself, and the changes that an
    adapter's setup commands made on SSH machines.

    Exits with 0 if everything was cleaned up, and with 2 if something, such as a host, could not be reached. In that
    case, the next run tries the cleanup again. If a machine is gone for good, delete its undo log.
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
