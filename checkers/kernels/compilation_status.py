"""Tell users whether the kernels are compiled, and how to get the compiled ones."""

from splitbrain.checkers.kernels.extension_loader import SOURCES, are_switched_off, is_compiled

HOW_TO_COMPILE = (
    "run `apt-get install gcc python3-dev`, and then in a checkout of splitbrain either `make setup` or "
    "`SPLITBRAIN_COMPILE=require pip install --force-reinstall --no-deps .`"
)
SLOW_CHECK_S = 2.0

advice_given: list[str] = []
"""The advice that this process has logged, if any."""


def find_uncompiled() -> list[str]:
    """Return the algorithms whose kernels run as plain Python."""
    return [algorithm for algorithm in SOURCES if not is_compiled(algorithm)]


def explain_uncompiled() -> tuple[str, str] | None:
    """Return why kernels run as plain Python and what to do about it, or None if all are compiled."""
    if are_switched_off():
        return "switched off by SPLITBRAIN_KERNELS=python", "unset SPLITBRAIN_KERNELS"
    uncompiled = find_uncompiled()
    if not uncompiled:
        return None
    which = "" if len(uncompiled) == len(SOURCES) else f" ({', '.join(uncompiled)})"
    return f"missing or out of date{which}", HOW_TO_COMPILE


def advise_if_slow(seconds: float, has_timed_out: bool = False) -> None:
    """After a slow check in plain Python, log how to compile the kernels, once per process.

    Unless the program has configured logging, that prints the advice to standard error.
    """
    if (seconds > SLOW_CHECK_S or has_timed_out) and not advice_given and (explanation := explain_uncompiled()):
        import logging  # slow to import

        cause, remedy = explanation
        advice_given.append(f"note: checking is much faster with compiled kernels, which are {cause}; {remedy}")
        logging.getLogger("splitbrain").warning(advice_given[0])
