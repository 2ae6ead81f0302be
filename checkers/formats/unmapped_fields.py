"""Fields that were not read: name them, and ask about those that the verdict may depend on."""

from collections.abc import Iterator

from splitbrain.checkers.formats.fields import OUTCOMES, QUERIES, RESULT, Fields, is_called
from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.display import UPDATES, format_value, format_values, one_line
from splitbrain.checkers.history.values import TRUE
from splitbrain.checkers.models.normalize_replies import parse_token

HARMLESS = r".*(latency|duration|elapsed|time|node|host|server|id|attempts?|retries|exception|final|debug)(ns|us|ms|s)?"
TOKEN = r".*(token|fence)"
SUCCESS = rf"{RESULT}|ok|success|succeeded|swapped|applied|acquired|granted"
OBJECT = r"key|register|reg|object|obj|variable|var|cell|row|document|doc|resource|counter|queue|topic|stack|lock|mutex"
KEY = rf"k|path|.+key|({OBJECT})(name|id)?"
KEY_OF_A_ROW = rf"{KEY}|name|item"  # in a log of events, `name` is mostly that of the logger


def note(fields: Fields) -> str:
    """Return what was read under another name or not at all, or ""."""
    return one_line("; ".join(_notes(fields)))


def _notes(fields: Fields) -> Iterator[str]:
    renamed = [f"{format_value(name)} as {role}" for role, name in fields.names.items() if name != role]
    if renamed:
        yield f"read {', '.join(renamed)}"
    if fields.ignored:
        yield f"ignored {format_values(fields.ignored, 12)}"
    if fields.remarks:
        lines = "1 line" if fields.remarks == 1 else f"{fields.remarks} lines"
        yield f"skipped {lines} without a process, from line {fields.first_remark}"


def require_values(fields: Fields, history: History) -> None:
    """Raise HistoryError if no update has an argument, or no query a result, and an ignored field may hold them."""
    _require_results(fields, history)
    for name, (_, _, event) in fields.ignored.items():
        if is_called(name, HARMLESS) and (event.f, name) != ("generate", "id"):
            continue
        if "value" not in fields.given and event.f in UPDATES and all(one.value is None for one in history):
            raise HistoryError(_question(fields, name, "value", "no operation has an argument"))
        if "result" not in fields.given and (event.type == "ok" or is_called(name, RESULT)):
            asked = {"acquire"} if is_called(name, TOKEN) else QUERIES - {"txn"}
            if f := _without_results(history, frozenset(asked)):
                raise HistoryError(_question(fields, name, "result", f"no {f} has a result"))


def _require_results(fields: Fields, history: History) -> None:
    """Raise HistoryError if queries have values while their column of results is empty."""
    if not fields.are_operations or "result" not in fields.names or "result" in fields.given:
        return
    f = _without_results(history, frozenset(QUERIES - {"txn"}))
    if f and any(one.f == f and one.value is not None for one in history):
        value, result = fields.names["value"], fields.names["result"]
        options = f"use --field result={value} if that holds the result, or else --field result={result}"
        raise HistoryError(
            one_line(f"{fields.source}: {f} has a {format_value(value)}, never a {format_value(result)}; {options}")
        )


def _without_results(history: History, names: frozenset[str], blank: object = None) -> str:
    """Return one of the names if such operations succeeded, all without a result or with a `blank` one; else ""."""
    f = ""
    for one in history if any(one.f in names for one in history.columns.examples) else ():
        if one.status == "ok" and one.f in names:
            if one.result not in (None, blank) and not (one.echoed and one.f == "acquire"):
                return ""
            f = one.f
    return f


def doubt(fields: Fields, history: History) -> str:
    """Return the question to ask before the history is called invalid, or ""."""
    if fields.first_stated_ok and fields.first_assumed_ok and "type" not in fields.given:
        where, name = f"{fields.source}:{fields.first_assumed_ok}", fields.names["type"]
        return one_line(
            f"{where}: no {format_value(name)}, unlike line {fields.first_stated_ok}, and invalid if that means success; "
            f"write ok, fail or info, or confirm with --field type={name}"
        )
    if fields.first_not_found and "error" not in fields.given:
        return one_line(
            f"{fields.source}:{fields.first_not_found}: invalid if a read that found no key has returned null; confirm "
            f"with --field error={fields.names.get('error', 'error')}, or record it as info"
        )
    key = KEY_OF_A_ROW if fields.are_operations else KEY
    for name, (_, value, _) in fields.ignored.items():
        if "result" not in fields.given and type(value) is bool and is_called(name, SUCCESS):
            return _question(fields, name, "result", "not linearizable if every `ok` took effect")
        if "result" not in fields.given and is_called(name, RESULT) and str(value).lstrip(":").lower() not in OUTCOMES:
            return _question(fields, name, "result", "not linearizable by its values")
        if "key" not in fields.given and history.columns.keys == [None] and is_called(name, key):
            return _question(fields, name, "key", "not linearizable as one object")
    return ""


def about_tokens(fields: Fields, history: History) -> str:
    """Return the question to ask before a fenced lock is called valid, or ""."""
    for name, (_, value, event) in fields.ignored.items() if "result" not in fields.given else ():
        if (
            (event.f, event.type) == ("acquire", "ok")
            and parse_token(value) is not None
            and not is_called(name, HARMLESS)
        ):
            is_told = any(one.version is not None for one in history.columns.examples)
            if not is_told and _without_results(history, frozenset({"acquire"}), TRUE):
                return _question(fields, name, "result", "no acquire has a fencing token")
    return ""


def _question(fields: Fields, name: str, role: str, problem: str) -> str:
    where, usual = f"{fields.source}:{fields.ignored[name].line}", "value" if role == "result" else role
    options = f"use --field {role}={name} if it holds the {role}, or else --field {role}={usual}"
    return one_line(f"{where}: {problem}, but the field {format_value(name)} was ignored; {options}")
