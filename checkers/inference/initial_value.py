"""The option `--init` of `splitbrain check`: an initial value in JSON or EDN, in terms of a model and a history."""

from collections.abc import Collection
from typing import Any

import msgspec

from splitbrain.checkers import formats
from splitbrain.checkers.formats.edn import read_all
from splitbrain.checkers.formats.edn_atoms import EdnError, Float, Word
from splitbrain.checkers.formats.reader import OF_JEPSEN
from splitbrain.checkers.history.columnar.value_table import nesting_depth
from splitbrain.checkers.history.file_limits import FileLimits, raise_recursion_limit, too_deep_message
from splitbrain.checkers.models import ModelError
from splitbrain.checkers.models.initial_values import MODELS_WITH_UNKNOWN_INITIAL
from splitbrain.checkers.models.multi_register import register_names

TAKES_A_MAP = ("multi-register", "bank")
UNKNOWN = "unknown"
EDN_BEGINS = (":", "{", "[", "(", "#")
LONGEST_NUMBER = 19


class InitialValue(msgspec.Struct, frozen=True):
    """The initial value as it was given: its text and its value."""

    text: str = "null"
    value: Any = None

    @property
    def is_unknown(self) -> bool:
        return self.text == UNKNOWN

    @property
    def is_default(self) -> bool:
        return self.value is None and not self.is_unknown

    def differs_by_key(self, model: str, reading: formats.Reading) -> bool:
        """Return whether each key has an initial value of its own. Raises ModelError if the model cannot have that."""
        if self.is_unknown and model not in MODELS_WITH_UNKNOWN_INITIAL:
            raise ModelError(f"--init {UNKNOWN} is for single registers and kv; give {model} its initial value")
        is_by_key = isinstance(self.value, dict) and model not in TAKES_A_MAP
        if is_by_key and (model == "kv-unsplit" or not self.by_key(reading).keys() & reading.history.columns.keys):
            raise ModelError(f"--init {self.text}: a map has a value for each key, but {model} checks none of these")
        return self.is_unknown or is_by_key

    def by_key(self, reading: formats.Reading) -> dict[object, object]:
        return self._by_name(reading, set(reading.history.columns.keys))

    def of(self, model: str, reading: formats.Reading) -> object:
        """Return the initial value of all keys, in terms of that model and history."""
        if isinstance(self.value, dict) and model == "multi-register":
            return [*self._by_name(reading, register_names(reading.history)).items()]
        return _as_edn(self.value) if reading.form in OF_JEPSEN else _as_json(self.value)

    def _by_name(self, reading: formats.Reading, named: Collection[object]) -> dict[object, object]:
        as_json = reading.form not in OF_JEPSEN
        value = _as_json(self.value) if as_json else _as_edn(self.value)
        return {_register(name, named, as_json): held for name, held in value.items()}


def read_initial_value(text: str, limits: FileLimits) -> InitialValue:
    """Return the value in this text. Raises ModelError if it is neither JSON nor EDN, or nested too deeply."""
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


def _parse_edn(text: str, mistake: str) -> Any:  # noqa: ANN401 - any EDN value
    """Return the value of a text in EDN. Raises ModelError with the message `mistake` unless there is exactly one."""
    try:
        found = read_all(text) if text[:1] in EDN_BEGINS else []
    except EdnError:
        found = []
    if len(found) != 1:
        raise ModelError(mistake)
    return found[0]


def _register(name: object, named: Collection[object], as_json: bool) -> object:
    """Return the key or register that a string refers to, since JSON has neither keywords nor numbers as names."""
    if not isinstance(name, str) or name in named:
        return name
    meant: list[object] = [int(name)] if name.isdecimal() and len(name) < LONGEST_NUMBER else []
    if not as_json:
        meant.append(Word(f":{name.removeprefix(':')}"))
    return next((one for one in meant if one in named), name)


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
