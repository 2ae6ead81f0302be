"""Recognise that a process ran out of memory."""

OUT_OF_MEMORY = "out of memory"

_OUT_OF_MEMORY_MESSAGES = (
    "MemoryError",
    "Cannot allocate memory",
    "cannot allocate",
    "bad_alloc",
    "failed to map segment",
)


def is_out_of_memory(text: str) -> bool:
    """Return whether a traceback, or the end of a process's output, shows that it ran out of memory."""
    return any(message in text for message in _OUT_OF_MEMORY_MESSAGES)
