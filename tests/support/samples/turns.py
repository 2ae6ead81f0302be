"""Short histories in which processes take turns."""

import json
from pathlib import Path

from splitbrain.checkers import Event


def turns(*rows: tuple) -> list[Event]:
    """Return the events of rows of (process, f, value, result), with the type of the completion unless it is ok."""
    events = []
    for process, f, value, result, *kind in rows:
        events.append(Event(type="invoke", process=process, f=f, value=value))
        events.append(Event(type=kind[0] if kind else "ok", process=process, f=f, value=result))
    return events


def write_turns(path: Path, *rows: tuple) -> Path:
    """Write the rows as JSON lines."""
    fields = ("type", "process", "f", "value")
    lines = (json.dumps({name: getattr(event, name) for name in fields}) + "\n" for event in turns(*rows))
    path.write_text("".join(lines))
    return path
