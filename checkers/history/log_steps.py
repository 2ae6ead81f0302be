"""The values of operations on logs, which both the readers of files and the model `log` must recognize."""

WITH_STEPS = ("send", "poll", "txn")
"""The operations whose value may be a list of steps."""

# The fields of the value of an `assign` that says whether it seeks. With null, that is unknown.
KEYS = "keys"
SEEK = "seek-to-beginning?"


def has_log_steps(value: object) -> bool:
    """Return whether the value is a list of steps that begins with a send or a poll."""
    step = value[0] if isinstance(value, list | tuple) and value else None
    return isinstance(step, list | tuple) and bool(step) and str(step[0]).removeprefix(":") in ("send", "poll")
