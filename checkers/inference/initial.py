"""Initial values: the value that `splitbrain check --init` gives, or the candidates if it is unknown.

Every successful operation except `append` reveals the value or replaces it. So only operations that were called before
the first such operation returned can depend on the initial value, and all values that they do not mention are
equivalent.
"""

from collections.abc import Collection, Iterator, Sequence
from itertools import takewhile
from typing import Any

import msgspec
from msgspec import UNSET

from splitbrain.checkers import formats
from splitbrain.checkers.formats.edn.atoms import EdnError, Float
from splitbrain.checkers.formats.edn.parser import read_all
from splitbrain.checkers.formats.reader import JEPSEN_FORMATS
from splitbrain.checkers.history import NEVER, History, Operation
from splitbrain.checkers.history.columnar.values import nesting_depth
from splitbrain.checkers.history.limits import FileLimits, raise_recursion_limit, too_deep_message
from splitbrain.checkers.history.values import Word
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.multi_register import register_names
from splitbrain.checkers.models.transactions import RW_REGISTER

MODELS_WITH_MAP_STATE = ("multi-register", "bank", RW_REGISTER)
UNKNOWN = "unknown"
EDN_FIRST_CHARACTERS = (":", "{", "[", "(", "#")
INT64_DIGITS = 19

UNOBSERVED_VALUE = "(an older value)"
MODELS_WITH_UNKNOWN_INITIAL = ("register", "cas-register", "versioned-register", "revision-register", "kv")


class InitialValue(msgspec.Struct, frozen=True):
    """The argument of `--init`, as typed and as parsed."""

    text: str = "null"
    value: Any = None

    @property
    def is_unknown(self) -> bool:
        """Whether the user declared the initial value to be unknown."""
        return self.text == UNKNOWN

    @property
    def is_default(self) -> bool:
        """Whether no initial value was given, so that the model's default applies."""
        return self.value is None and not self.is_unknown

    def differs_by_key(self, model: str, loaded: formats.LoadedHistory) -> bool:
        """Return whether each key has its own initial value. Raises ModelError if the model does not support that."""
        if self.is_unknown and model not in MODELS_WITH_UNKNOWN_INITIAL:
            raise ModelError(f"--init {UNKNOWN} is for single registers and kv; give {model} its initial value")
        is_by_key = isinstance(self.value, dict) and model not in MODELS_WITH_MAP_STATE
        if is_by_key and (model == "kv-unsplit" or not self.by_key(loaded).keys() & loaded.history.columns.keys):
            raise ModelError(f"--init {self.text}: a map gives each key a value, but {model} checks none of its keys")
        return self.is_unknown or is_by_key

    def by_key(self, loaded: formats.LoadedHistory) -> dict[object, object]:
        """Return the initial value of each key, with the names resolved to the keys of the loaded history."""
        return self._resolve_names(loaded, set(loaded.history.columns.keys))

    def for_model(self, model: str, loaded: formats.LoadedHistory) -> object:
        """Return the initial value that all keys share, converted for the model and the file's format."""
        if isinstance(self.value, dict) and model == "multi-register":
            return [*self._resolve_names(loaded, register_names(loaded.history)).items()]
        if isinstance(self.value, dict) and model == RW_REGISTER:
            registers = register_names(loaded.history)
            values = self._resolve_names(loaded, registers)
            if values and registers.isdisjoint(values):
                raise ModelError(f"--init {self.text}: a map gives each key a value, but no transaction uses its keys")
            return values
        return _as_edn(self.value) if loaded.form in JEPSEN_FORMATS else _as_json(self.value)

    def _resolve_names(self, loaded: formats.LoadedHistory, known_names: Collection[object]) -> dict[object, object]:
        """Return the map of initial values converted to the file's format, with its names matched to `known_names`."""
        as_json = loaded.form not in JEPSEN_FORMATS
        value = _as_json(self.value) if as_json else _as_edn(self.value)
        return {_resolve_name(name, known_names, as_json): initial for name, initial in value.items()}


def parse_initial_value(text: str, limits: FileLimits) -> InitialValue:
    """Parse the argument of `--init`. Raises ModelError if it is neither JSON nor EDN, or nested too deeply."""
    if text == UNKNOWN:
        return InitialValue(text, None)
    raise_recursion_limit(limits, text.count("[") + text.count("{"))
    try:
        value = msgspec.json.decode(text)
    except RecursionError:
        raise ModelError(f"--init: {too_deep_message(limits)}") from None
    except msgspec.DecodeError as error:
        value = _parse_edn(text, f"--init {text}: {error}; expected a JSON value, or EDN such as {{:x 0}}")
    if nesting_depth(value, limits.nesting) > limits.nesting:
        raise ModelError(f"--init: {too_deep_message(limits)}")
    return InitialValue(text, value)


def _parse_edn(text: str, error_message: str) -> Any:  # noqa: ANN401 - any EDN value
    """Parse exactly one EDN form, or raise ModelError with `error_message`."""
    try:
        forms = read_all(text) if text[:1] in EDN_FIRST_CHARACTERS else []
    except EdnError:
        forms = []
    if len(forms) != 1:
        raise ModelError(error_message)
    return forms[0]


def _resolve_name(name: object, known_names: Collection[object], as_json: bool) -> object:
    """Return the key or register that a string refers to, since JSON has neither keywords nor numbers as names."""
    if not isinstance(name, str) or name in known_names:
        return name
    candidates: list[object] = [int(name)] if name.isdecimal() and len(name) < INT64_DIGITS else []
    if not as_json:
        candidates.append(Word(f":{name.removeprefix(':')}"))
    return next((candidate for candidate in candidates if candidate in known_names), name)


def _as_json(value: Any) -> Any:  # noqa: ANN401 - any EDN value
    """Return the value as it is in JSON, where a keyword is a string."""
    if isinstance(value, Word):
        return value.text.removeprefix(":")
    if isinstance(value, list):
        return [_as_json(item) for item in value]
    if isinstance(value, dict):
        return {_as_json(name): _as_json(item) for name, item in value.items()}
    return float(value) if isinstance(value, Float) else value


def _as_edn(value: Any) -> Any:  # noqa: ANN401 - any JSON value
    """Return the value with numbers as in EDN, where 1.0 does not equal 1."""
    if isinstance(value, list):
        return [_as_edn(item) for item in value]
    if isinstance(value, dict):
        return {_as_edn(name): _as_edn(item) for name, item in value.items()}
    return Float(value) if isinstance(value, float) else value


def candidate_initial_values(history: History, recorded: History | None = None) -> list[object]:
    """Return candidate initial values for a single-key history.

    If any initial value makes the history linearizable, one of the candidates does. If the results of updates are
    checked, pass the history as it was `recorded` too, before it was normalized.
    """
    returned = (history.operations[~code] for code in history.columns.events if code < 0)
    end = next((op.return_rank for op in returned if op.status == "ok" and op.f != "append"), NEVER)
    early = sorted(takewhile(lambda op: op.call_rank < end, history), key=lambda op: op.return_rank)
    appended = [str(op.value) for op in early if op.f == "append"]
    values = [value for op in early for value in _infer_initial_values(op, appended)]
    for op in takewhile(lambda op: op.call_rank < end, recorded or ()):
        values.append(None)
        if isinstance(op.result, str):
            values.extend(_strip_suffixes(op.result, appended))
        else:
            values.append(op.result)
    return [*dict.fromkeys(values), UNOBSERVED_VALUE]


def _infer_initial_values(op: Operation, appended: Sequence[str]) -> Iterator[object]:
    """Yield the initial values that would explain what the operation observed."""
    if op.f == "cas" and op.status != "fail" and isinstance(op.value, tuple):
        yield from op.value[:1]
    elif op.actual is not UNSET:
        yield op.actual
    elif op.status == "ok" and op.f in ("read", "get"):
        yield from _strip_suffixes(op.result, appended) if isinstance(op.result, str) else [op.result]


def _strip_suffixes(string: str, appended: Sequence[str]) -> list[str]:
    """Return every string obtained by removing any number of `appended` suffixes from `string`, shortest first."""
    prefixes = [string]
    for longer in prefixes:
        prefixes += sorted({longer.removesuffix(suffix) for suffix in appended}.difference(prefixes))
    return sorted(prefixes, key=len)
