"""The statuses and the errors with which a file says how an operation ended."""

from splitbrain.checkers.formats.mapping.names import matches_name, strip_colon
from splitbrain.checkers.history.operation import Status, is_mismatch
from splitbrain.checkers.history.values import Word

OUTCOMES: dict[str, Status] = {
    **dict.fromkeys(("ok", "success", "true"), "ok"),
    **dict.fromkeys(("fail", "mismatch"), "fail"),
    # Only Jepsen's `fail` promises that nothing happened. Other programs also call a timeout a failure.
    **dict.fromkeys(("info", "unknown", "timeout", "error", "failed", "failure", "false"), "info"),
}
HTTP_OUTCOMES: dict[str, Status] = {
    **dict.fromkeys(("200", "201", "204"), "ok"),
    **dict.fromkeys(("408", "500", "502", "503", "504"), "info"),
}
NO_ERROR = r"nil|null|none|ok|success|false|0"
"""Error strings that mean "no error"."""
NOT_FOUND = r".*(key(not?found|doesnotexist)|nosuchkey|nonode).*|(err)?notfound(error|exception)?|redisnil"
"""Errors by which clients report a missing key, such as "key not found", "NoNodeError" or "redis: nil"."""


def parse_status(status: object) -> Status | None:
    """Return the outcome for which a standard word or an HTTP status stands, or None for any other value."""
    word = str(strip_colon(status)).lower()
    return OUTCOMES.get(word) or HTTP_OUTCOMES.get(word)


def infer_outcome(error: object) -> Status:
    """Return how an operation ended, given only its error field. Only a mismatch certainly had no effect."""
    if not is_error(error):
        return "ok"
    return "fail" if is_mismatch(error) else "info"


def is_error(error: object) -> bool:
    """Return whether the value reports an error, as opposed to a placeholder such as `<nil>` or `None`."""
    return bool(error) and error != "-" and not (isinstance(error, str) and matches_name(error, NO_ERROR))


def is_not_found(error: object) -> bool:
    """Return whether the error is a string or keyword that matches `NOT_FOUND`."""
    return isinstance(error, str | Word) and matches_name(str(error)[:200], NOT_FOUND)
