"""Report the fields of a file that were ignored, and detect when one of them makes the input ambiguous."""

from collections.abc import Iterator

from splitbrain.checkers.formats.field_mapping import OUTCOMES, QUERIES, RESULT_NAMES, FieldMapper, matches_name
from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.display import UPDATES, format_value, format_values, one_line
from splitbrain.checkers.history.hashable_values import TRUE
from splitbrain.checkers.models.normalize_replies import parse_token

HARMLESS_NAMES = (
    r".*(latency|duration|elapsed|time|node|host|server|id|attempts?|retries|exception|final|debug)(ns|us|ms|s)?"
)
TOKEN_NAMES = r".*(token|fence)"
SUCCESS_NAMES = rf"{RESULT_NAMES}|ok|success|succeeded|swapped|applied|acquired|granted"
OBJECT_NAMES = (
    r"key|register|reg|object|obj|variable|var|cell|row|document|doc|resource|counter|queue|topic|stack|lock|mutex"
)
KEY_NAMES = rf"k|path|.+key|({OBJECT_NAMES})(name|id)?"
OPERATION_KEY_NAMES = rf"{KEY_NAMES}|name|item"  # in a log of events, `name` is mostly that of the logger


def describe_mapping(fields: FieldMapper) -> str:
    """Return a one-line note on renamed fields, ignored fields and skipped lines, or "" if there are none."""
    return one_line("; ".join(_list_notes(fields)))


def _list_notes(fields: FieldMapper) -> Iterator[str]:
    """Yield a phrase each for the renamed fields, the ignored fields and the skipped lines, if there are any."""
    renamed = [f"{format_value(name)} as {role}" for role, name in fields.names.items() if name != role]
    if renamed:
        yield f"read {', '.join(renamed)}"
    if fields.ignored:
        yield f"ignored {format_values(fields.ignored, 12)}"
    if fields.annotation_count:
        lines = "1 line" if fields.annotation_count == 1 else f"{fields.annotation_count} lines"
        yield f"skipped {lines} without a process, from line {fields.first_annotation}"


def require_values(fields: FieldMapper, history: History) -> None:
    """Raise HistoryError if no update has an argument, or no query a result, and an ignored field may hold them."""
    _require_results(fields, history)
    for name, (_, _, event) in fields.ignored.items():
        if matches_name(name, HARMLESS_NAMES) and (event.f, name) != ("generate", "id"):
            continue
        if "value" not in fields.overrides and event.f in UPDATES and all(op.value is None for op in history):
            raise HistoryError(_describe_ambiguous_field(fields, name, "value", "no operation has an argument"))
        if "result" not in fields.overrides and (event.type == "ok" or matches_name(name, RESULT_NAMES)):
            queries = {"acquire"} if matches_name(name, TOKEN_NAMES) else QUERIES - {"txn"}
            if f := _find_operation_without_results(history, frozenset(queries)):
                raise HistoryError(_describe_ambiguous_field(fields, name, "result", f"no {f} has a result"))


def _require_results(fields: FieldMapper, history: History) -> None:
    """Raise HistoryError if queries have values while their column of results is empty."""
    if not fields.are_operations or "result" not in fields.names or "result" in fields.overrides:
        return
    f = _find_operation_without_results(history, frozenset(QUERIES - {"txn"}))
    if f and any(op.f == f and op.value is not None for op in history):
        value, result = fields.names["value"], fields.names["result"]
        options = f"use --field result={value} if that holds the result, or else --field result={result}"
        raise HistoryError(
            one_line(f"{fields.source}: {f} has a {format_value(value)}, never a {format_value(result)}; {options}")
        )


def _find_operation_without_results(history: History, names: frozenset[str], blank: object = None) -> str:
    """Return one of `names` if such operations succeeded, but none has a result other than `blank`; otherwise ""."""
    f = ""
    for op in history if any(op.f in names for op in history.columns.examples) else ():
        if op.status == "ok" and op.f in names:
            if op.result not in (None, blank) and not (op.echoed and op.f == "acquire"):
                return ""
            f = op.f
    return f


def find_ambiguity(fields: FieldMapper, history: History) -> str:
    """Return an error message if an invalid verdict could be due to a misread or ignored field; otherwise ""."""
    if fields.first_stated_ok and fields.first_assumed_ok and "type" not in fields.overrides:
        where, name = f"{fields.source}:{fields.first_assumed_ok}", fields.names["type"]
        return one_line(
            f"{where}: no {format_value(name)}, unlike line {fields.first_stated_ok}, "
            f"and invalid if that means success; write ok, fail or info, or confirm with --field type={name}"
        )
    if fields.first_not_found and "error" not in fields.overrides:
        return one_line(
            f"{fields.source}:{fields.first_not_found}: invalid if a read that found no key has returned null; confirm "
            f"with --field error={fields.names.get('error', 'error')}, or record it as info"
        )
    key_names = OPERATION_KEY_NAMES if fields.are_operations else KEY_NAMES
    for name, (_, value, _) in fields.ignored.items():
        if "result" not in fields.overrides and type(value) is bool and matches_name(name, SUCCESS_NAMES):
            return _describe_ambiguous_field(fields, name, "result", "not linearizable if every `ok` took effect")
        if (
            "result" not in fields.overrides
            and matches_name(name, RESULT_NAMES)
            and str(value).lstrip(":").lower() not in OUTCOMES
        ):
            return _describe_ambiguous_field(fields, name, "result", "not linearizable by its values")
        if "key" not in fields.overrides and history.columns.keys == [None] and matches_name(name, key_names):
            return _describe_ambiguous_field(fields, name, "key", "not linearizable as one object")
    return ""


def find_token_ambiguity(fields: FieldMapper, history: History) -> str:
    """Return an error message if no acquire has a fencing token, but an ignored field may hold one; otherwise ""."""
    for name, (_, value, event) in fields.ignored.items() if "result" not in fields.overrides else ():
        if (
            (event.f, event.type) == ("acquire", "ok")
            and parse_token(value) is not None
            and not matches_name(name, HARMLESS_NAMES)
        ):
            has_versions = any(op.version is not None for op in history.columns.examples)
            if not has_versions and _find_operation_without_results(history, frozenset({"acquire"}), TRUE):
                return _describe_ambiguous_field(fields, name, "result", "no acquire has a fencing token")
    return ""


def _describe_ambiguous_field(fields: FieldMapper, name: str, role: str, problem: str) -> str:
    """Return the error message for an ignored field that may have this role, with the flags that resolve it."""
    where, default_name = f"{fields.source}:{fields.ignored[name].line}", "value" if role == "result" else role
    options = f"use --field {role}={name} if it holds the {role}, or else --field {role}={default_name}"
    return one_line(f"{where}: {problem}, but the field {format_value(name)} was ignored; {options}")
