"""Detect and report the ignored fields of a file. The verdict may depend on them if they could be keys or outcomes."""

import re
from collections.abc import Iterator
from shlex import quote

from splitbrain.checkers.formats.mapping.failures import DoubtfulReturn, OutcomeField, advise_on_outcomes
from splitbrain.checkers.formats.mapping.fields import (
    NATIVE_LEASE,
    OPERATION_ALIASES,
    QUERIES,
    RESULT_NAMES,
    FieldMapper,
)
from splitbrain.checkers.formats.mapping.leases import is_named_like_lease
from splitbrain.checkers.formats.mapping.names import matches_name
from splitbrain.checkers.formats.mapping.outcomes import OUTCOMES
from splitbrain.checkers.history import History, HistoryError
from splitbrain.checkers.history.display import UPDATES, format_value, format_values, one_line
from splitbrain.checkers.history.values import TRUE
from splitbrain.checkers.models.lock import parse_token

METADATA = r"latency|duration|elapsed|time|node|host|server|attempts?|retries|exception|final|debug|phase"
# For example latency_ms or request_id. Names are compared in lower case and without punctuation.
HARMLESS_NAMES = rf".*({METADATA}|id)(ns|us|ms|s)?"
TOKEN_NAMES = r".*(token|fence)"
VERSION_NAMES = r"version|revision|rev|etag|generation"
# For example If-None-Match, if_absent or expected_version.
CONDITION_NAMES = rf"if(none)?match|if(not)?(exists|absent)|(if|expect(ed)?|match|cas)({VERSION_NAMES})"
SUCCESS_NAMES = rf"{RESULT_NAMES}|ok|success|succeeded|swapped|applied|acquired|granted"


def list_possible_keys(fields: FieldMapper) -> tuple[str, ...]:
    """Return the ignored fields that may be the key or part of it."""
    return tuple(
        name
        for name, (_, value, event) in fields.unlisted.items()
        if _may_matter(fields, name)
        and (fields.are_operations or event.type == "invoke" or not isinstance(value, list | dict))
    )


def list_possible_outcomes(fields: FieldMapper) -> tuple[OutcomeField, ...]:
    """Return the ways in which the values of ignored fields may say that some operations did not succeed."""
    return tuple(field for field in fields.value_counts.list_outcome_fields() if _may_matter(fields, field.name))


def _may_matter(fields: FieldMapper, name: str) -> bool:
    """Return false if the name of an ignored field is harmless, or if the user has answered a question about it."""
    has_no_key = fields.overrides.get("key") == "key" and fields.paths.list_missing("key")
    is_no_result = _has_no_results(fields) and matches_name(name, SUCCESS_NAMES)
    return not (has_no_key or is_no_result or name in fields.dismissed or _is_metadata(name))


def find_possible_result(fields: FieldMapper) -> str | None:
    """Return an ignored field that is named like a result, if there is no other field for results."""
    names = (name for name in fields.unlisted if matches_name(name, RESULT_NAMES))
    return None if "result" in fields.names else next(names, None)


def _is_metadata(name: str) -> bool:
    """Return whether a word of the name is one of `METADATA`, as in `node_id` but not in `znode`."""
    words = re.findall("[A-Z]?[a-z]+|[A-Z]+", name)
    return any(matches_name(word, f"({METADATA})(id|name|stamp|ns|us|ms)?") for word in words)


def _has_no_results(fields: FieldMapper) -> bool:
    """Return whether the user has confirmed, with `--field result=value`, that no other field holds results."""
    return fields.overrides.get("result") == "value"


def require_values(fields: FieldMapper, history: History) -> None:
    """Raise HistoryError if no update has an argument, or no query a result, and an ignored field may hold them."""
    _require_results(fields, history)
    for name, (_, _, event) in fields.unlisted.items():
        if is_named_like_lease(name) or (matches_name(name, HARMLESS_NAMES) and (event.f, name) != ("generate", "id")):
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
        value = fields.names["value"]
        result = fields.names["result"]
        options = f"use --field result={value} if that holds the result, or else --field result={result}"
        raise HistoryError(
            one_line(f"{fields.source}: {f} has a {format_value(value)}, never a {format_value(result)}; {options}")
        )


def _find_operation_without_results(history: History, names: frozenset[str], blank: object = None) -> str:
    """Return one of `names` if such operations succeeded, but none has a result other than `blank`; otherwise ""."""
    if not any(op.f in names for op in history.columns.examples):
        return ""
    f = ""
    for op in history:
        if op.status == "ok" and op.f in names:
            if op.result not in (None, blank) and not (op.echoed and op.f == "acquire"):
                return ""
            f = op.f
    return f


def find_ambiguity(fields: FieldMapper) -> str:
    """Return an error message if an invalid verdict could be due to a misread or ignored field; otherwise ""."""
    # Naming a field that is recognized anyway, such as `status`, confirms that its empty cells mean success.
    is_confirmed = matches_name(fields.overrides.get("type", ""), f"type|{OPERATION_ALIASES['type']}")
    if fields.first_stated_ok and fields.first_assumed_ok and not is_confirmed:
        where = f"{fields.source}:{fields.first_assumed_ok}"
        name = fields.names.get("status") or fields.names.get("type", "type")
        return one_line(
            f"{where}: no {format_value(name)}, unlike line {fields.first_stated_ok}, "
            f"and invalid if that means success; say what it means with --rename null=ok, null=fail or null=info"
        )
    if fields.doubtful_return:
        return _describe_doubtful_return(fields.source, fields.doubtful_return, "invalid")
    if fields.first_not_found and "error" not in fields.overrides:
        return one_line(
            f"{fields.source}:{fields.first_not_found}: invalid if a read that found no key has returned null; confirm "
            f"with --field error={fields.names.get('error', 'error')}, or record it as info"
        )
    for name, (_, value, _) in fields.unlisted.items():
        is_success = type(value) is bool and matches_name(name.rpartition(".")[2], SUCCESS_NAMES)
        if is_success and "result" not in fields.overrides:
            return _describe_ambiguous_field(fields, name, "result", "invalid if every `ok` took effect")
        if is_success and "." in name:
            both = quote(f"result={fields.overrides['result']},{name}")
            options = f"use --field {both} if it is the result of a cas, or else --ignore {quote(name)}"
            problem = f"invalid if every `ok` took effect, but the field {format_value(name)} was ignored"
            return one_line(f"{fields.source}:{fields.ignored[name].line}: {problem}; {options}")
        if (
            "result" not in fields.overrides
            and matches_name(name, RESULT_NAMES)
            and str(value).lstrip(":").lower() not in OUTCOMES
        ):
            return _describe_ambiguous_field(fields, name, "result", "invalid by its values")
    return ""


def find_ambiguity_if_valid(fields: FieldMapper, history: History) -> str:
    """Return an error message if a valid verdict could be due to an ignored field; otherwise ""."""
    return _find_ignored_condition(fields, history) or _find_ignored_refusal(fields)


def _find_ignored_refusal(fields: FieldMapper) -> str:
    """Return an error message if an ignored field may say that an operation with a return has failed; otherwise ""."""
    doubt = fields.doubtful_refusal
    return _describe_doubtful_return(fields.source, doubt, "valid") if doubt else ""


def _describe_doubtful_return(source: str, doubt: DoubtfulReturn, verdict: str) -> str:
    field = f"the ignored field {format_value(doubt.name)} says {format_value(doubt.value)}"
    problem = f"{field}, and the history is {verdict} if the operation has nevertheless succeeded"
    return one_line(f"{source}:{doubt.line}: {problem}; {advise_on_outcomes(doubt.name, doubt.role)}")


def _find_ignored_condition(fields: FieldMapper, history: History) -> str:
    """Return an error message if an ignored field may make updates conditional, which was not checked; otherwise ""."""
    if not any(op.f in UPDATES and op.status == "ok" for op in history.columns.examples):
        return ""
    argument, result = (fields.names.get(role, "").rpartition(".")[0] for role in ("value", "result"))
    for name, (line, _, event) in fields.unlisted.items():
        parent, _, member = name.rpartition(".")
        is_argument = event.type == "invoke" or (bool(fields.are_operations) and parent == argument not in ("", result))
        is_version = matches_name(member, f"(prev(ious)?|old)?({VERSION_NAMES})")
        if matches_name(member, CONDITION_NAMES) or (is_argument and is_version):
            problem = f"valid if updates are unconditional, but the field {format_value(name)} was ignored"
            advice = f"conditions on versions need a custom model; if it is no condition, use --ignore {quote(name)}"
            return one_line(f"{fields.source}:{line}: {problem}; {advice}")
    return ""


def find_token_ambiguity(fields: FieldMapper, history: History) -> str:
    """Return an error message if no acquire has a fencing token, but an ignored field may hold one; otherwise ""."""
    if "result" in fields.overrides:
        return ""
    for name, (_, value, event) in fields.unlisted.items():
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
    where = f"{fields.source}:{fields.ignored[name].line}"
    default_name = "value" if role == "result" else role
    options = f"use --field {role}={name} if it holds the {role}, or --field {role}={default_name} if no field does"
    return one_line(f"{where}: {problem}, but the field {format_value(name)} was ignored; {options}")


def describe_mapping(fields: FieldMapper) -> str:
    """Return a one-line note on renamed fields, ignored fields and skipped lines, or "" if there are none."""
    return one_line("; ".join(_list_notes(fields)))


def _list_notes(fields: FieldMapper) -> Iterator[str]:
    """Yield a phrase each for the renamed fields, the ignored fields, assumed outcomes and the skipped lines."""
    renamed = [
        f"{format_value(name)} as {role}" for role, name in fields.names.items() if name not in (role, NATIVE_LEASE)
    ]
    if renamed:
        yield f"read {', '.join(renamed)}"
    if fields.ignored:
        yield f"ignored {format_values(fields.ignored, 12)}"
    if fields.unlisted and fields.assumes_success:
        # An ignored field may hold outcomes in words that only the user knows, such as BOUNCED.
        yield "took every operation that returned for a success; if a field has the outcomes, use --field type=NAME"
    if fields.annotation_count:
        lines = "1 line" if fields.annotation_count == 1 else f"{fields.annotation_count} lines"
        yield f"skipped {lines} without a process, from line {fields.first_annotation}"


def require_all_explained(fields: FieldMapper) -> None:
    """Raise HistoryError for a field that is neither mapped nor excluded, as `--strict` demands."""
    for name, field in fields.unlisted.items():
        options = f"--field {quote(f'STANDARD={name}')}, or list it with --ignore {quote(','.join(fields.unlisted))}"
        problem = f"--strict: the field {format_value(name)} is not mapped to a standard field"
        raise HistoryError(one_line(f"{fields.source}:{field.line}: {problem}; map it with {options}"))
