"""Tell users whether the kernels are compiled, and how to get the compiled ones."""

from functools import cache

from splitbrain.checkers.kernels.extensions import SOURCES, is_compiled

HOW_TO_COMPILE = (
    "apt-get install gcc python3-dev, then make setup in a checkout, "
    "or install splitbrain again with pip's --force-reinstall --no-cache-dir"
)
SLOW_CHECK_S = 2.0


def find_uncompiled() -> list[str]:
    """Return the algorithms whose kernels run as plain Python."""
    return [algorithm for algorithm in SOURCES if not is_compiled(algorithm)]


def advise_if_slow(seconds: float) -> None:
    """Say how to compile the kernels if they are not compiled, and a check has taken long."""
    if seconds > SLOW_CHECK_S and find_uncompiled():
        _advise_once()


@cache
def _advise_once() -> None:
    """Log the advice. Unless the program has configured logging, that prints it to standard error."""
    import logging  # slow to import

    logging.getLogger("splitbrain").warning(
        "note: the checker's kernels are not compiled, which can make it many times slower; %s", HOW_TO_COMPILE
    )
