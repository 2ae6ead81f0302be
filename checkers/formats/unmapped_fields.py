"""Report the fields of a file that were renamed or ignored, and refuse ignored fields under `--strict`."""

from collections.abc import Iterator
from shlex import quote

from splitbrain.checkers.formats.fields_to_events import FieldMapper
from splitbrain.checkers.history import HistoryError
from splitbrain.checkers.history.display import format_value, format_values, one_line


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


def require_all_explained(fields: FieldMapper) -> None:
    """Raise HistoryError for a field that has no role and was not excluded, as `--strict` demands."""
    for name, field in fields.unlisted.items():
        options = f"--field {quote(f'ROLE={name}')}, or list it with --ignore {quote(','.join(fields.unlisted))}"
        problem = f"--strict: the field {format_value(name)} has no role"
        raise HistoryError(one_line(f"{fields.source}:{field.line}: {problem}; give it one with {options}"))
