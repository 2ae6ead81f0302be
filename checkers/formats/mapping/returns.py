"""Events in the style of Porcupine: a call or a return, where the return need not repeat what was called."""

from typing import Any, NamedTuple

from splitbrain.checkers.history.display import format_value
from splitbrain.checkers.history.operation import HistoryError

EVENT_TYPES = dict.fromkeys(("call", "request", "false"), "invoke") | dict.fromkeys(
    ("return", "response", "true"), "ok"
)
"""By lower-case name. Porcupine's `EventKind` is a boolean."""


def translate_kind(kind: object) -> str | None:
    """Return the type of the event if this is a call or a return, and otherwise None."""
    return EVENT_TYPES.get(str(kind).removeprefix(":").lower())


class _Call(NamedTuple):
    process: object
    f: object
    key: object


class CallMatcher:
    """A matcher that completes each return with the process, the name and the key of its call.

    They are matched by `id`, or else by process. Porcupine's client numbers are optional and need not be distinct, so a
    call with an `id` gets a process of its own if its client is unknown or still waits for another.
    """

    def __init__(self, source: str, has_key_parts: bool) -> None:
        self._source = source
        self._has_key_parts = has_key_parts
        self._open: dict[str, _Call] = {}
        self._busy: set[str] = set()
        self.has_late_keys = False
        """Whether some return has a key, or a part of one, that its call lacks."""

    def complete(self, by_role: dict[str, Any], kind: object, line: int) -> None:
        """Fill in the fields that the record omits. Raises HistoryError if its `id` matches no single call."""
        call_id = by_role.get("id")
        process = by_role.get("process")
        match = repr(process) if call_id is None else f"id {format_value(call_id)}"
        if call_id is not None and (match in self._open) == (kind == "invoke"):
            problem = "a second open call" if kind == "invoke" else "a return, but no open call,"
            advice = "use --field id=NAME if another field pairs calls with returns"
            raise HistoryError(f"{self._source}:{line}: {problem} with {match}; {advice}")
        if kind == "invoke":
            if call_id is not None and (process is None or repr(process) in self._busy):
                process = by_role["process"] = f"of {match}"
            self._open[match] = _Call(process, by_role.get("f"), by_role.get("key"))
            self._busy.add(repr(process))
        elif (call := self._open.pop(match, None)) is not None:
            self._busy.discard(repr(call.process))
            by_role["process"] = call.process
            if by_role.get("f") in (None, "") or call_id is not None:
                by_role["f"] = call.f
            by_role["key"] = self._merge_keys(call.key, by_role.get("key"), line)

    def _merge_keys(self, called: Any, returned: Any, line: int, is_part: bool = False) -> object:  # noqa: ANN401
        """Return the key that a call and its return give together. Raises HistoryError if they contradict."""
        if returned in (None, "", called):
            return called
        if called is None:
            self.has_late_keys = True
            return returned
        if self._has_key_parts and not is_part and type(called) is type(returned) is list:
            return [self._merge_keys(*parts, line, True) for parts in zip(called, returned, strict=False)]
        keys = f"key {format_value(returned)}, but it was invoked on {format_value(called)}"
        raise HistoryError(f"{self._source}:{line}: a completion with {keys}; use --field key=NAME for another field")
