"""The steps of transactions and of operations on logs, which both the readers of files and the models recognize."""

WITH_STEPS = ("send", "poll", "txn")
"""The operations on logs whose value may be a list of steps."""

# The fields of the value of an `assign` that says whether it seeks. With null, that is unknown.
KEYS = "keys"
SEEK = "seek-to-beginning?"


def normalize_action(name: object) -> str:
    """Return the first item of a step as the models spell it: "r" for "R", and for EDN's :r."""
    return str(name).removeprefix(":").lower()


def has_log_steps(value: object) -> bool:
    """Return whether the value is a list of steps that begins with a send or a poll."""
    step = value[0] if isinstance(value, list | tuple) and value else None
    return isinstance(step, list | tuple) and bool(step) and normalize_action(step[0]) in ("send", "poll")
