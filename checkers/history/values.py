"""Convert the values in a history to a hashable form with strict equality.

In Python, 1 == 1.0 == True, and NaN does not equal itself. But a register that holds 1 must not be read as true, and no
reply can be compared with NaN.
"""

from collections.abc import Awaitable, Collection, Iterator, Mapping, ValuesView
from dataclasses import fields, is_dataclass
from decimal import Decimal
from functools import lru_cache
from itertools import chain
from types import NoneType
from typing import Final, NoReturn

import msgspec


class Unseen:
    """The type of UNSEEN."""

    def __repr__(self) -> str:
        return "a string that no get sees"


UNSEEN: Final = Unseen()
"""Represents every string that is not a prefix of the result of any `get`. It equals no string."""


class Boolean(msgspec.Struct, frozen=True, eq=False):
    """A JSON boolean. It equals True or False, but no number."""

    value: bool

    def __eq__(self, other: object) -> bool:
        return self.value is (other.value if type(other) is Boolean else other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return hash(self.value)

    def __bool__(self) -> bool:
        return self.value

    def __repr__(self) -> str:
        return "true" if self.value else "false"


class Word(msgspec.Struct, frozen=True):
    """A keyword, symbol, character, regular expression or tagged atom of EDN, as spelled. It equals no string."""

    text: str

    def __repr__(self) -> str:
        return self.text


class Map(Mapping[object, object]):
    """A hashable map. It equals a dict with the same entries."""

    __slots__ = ("_entries", "_hash")

    def __init__(self, entries: Mapping[object, object]) -> None:
        self._entries = dict(entries)
        self._hash = hash(frozenset(self._entries.items()))

    def __getitem__(self, key: object) -> object:
        return self._entries[key]

    def __iter__(self) -> Iterator[object]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def __eq__(self, other: object) -> bool:
        return self._entries == (other._entries if isinstance(other, Map) else other)

    def __hash__(self) -> int:
        return self._hash

    def __repr__(self) -> str:
        """Return the entries in an order that depends neither on the process nor on how they were written."""
        return f"{{{', '.join(sorted(f'{key!r}: {value!r}' for key, value in self.items()))}}}"


class FrozenList(tuple[object, ...]):
    """A list as a custom model receives it: a tuple that also equals the list that was recorded."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return tuple.__eq__(self, tuple(other) if isinstance(other, list) else other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = tuple.__hash__


class FrozenDict(dict[object, object]):
    """A map as a custom model receives it: an immutable, hashable dict."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))

    def __reduce__(self) -> tuple[type, tuple[dict[object, object]]]:
        return FrozenDict, (dict(self),)

    def _raise_immutable(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("values of a history cannot be changed; change a copy, such as dict(value)")

    __setitem__ = __delitem__ = __ior__ = update = pop = popitem = clear = setdefault = _raise_immutable


TRUE = Boolean(True)
FALSE = Boolean(False)
ONLY_TUPLES = {tuple}
PLAIN = frozenset({int, str, NoneType, Boolean, Unseen, msgspec.UnsetType})
"""Types whose values equal no value of another type in a history, so that they need no `exact_key`."""
PLAIN_OR_WORD = PLAIN | {Word}


class NotAValueError(TypeError):
    """A value that cannot be compared. The message continues a sentence that begins with the value."""


def freeze(value: object) -> object:
    """Return the value with lists as tuples, sets as frozensets, maps as `Map` and booleans as `Boolean`.

    Raises NotAValueError for a value that has no hash or does not equal itself (NaN).
    """
    cls = type(value)
    if cls is int or cls is str or value is None or cls is Word:
        return value
    if cls is bool:
        return TRUE if value else FALSE
    if isinstance(value, list | tuple):
        return tuple([freeze(item) for item in value])
    if isinstance(value, set | frozenset):
        return frozenset([freeze(item) for item in value])
    if isinstance(value, dict):
        return Map({freeze(key): freeze(item) for key, item in value.items()})
    # numpy's booleans and arrays are not instances of bool and list
    if cls.__module__ == "numpy" and hasattr(value, "tolist"):
        return freeze(value.tolist())
    if isinstance(value, Iterator | ValuesView | Awaitable):
        raise NotAValueError("equals nothing else; use a list, or wait for the result")
    try:
        hash(value)
    except TypeError:
        raise NotAValueError("cannot be hashed; use null, a number, a string or a list of them") from None
    if value != value:
        raise NotAValueError("does not equal itself, so that no reply can be compared with it; use null for NaN")
    return value


def as_integer(value: object) -> object:
    """Return a float such as JSON's 3.0 as an integer, unless it may have been rounded. EDN's floats stay apart."""
    return int(value) if type(value) is float and value.is_integer() and abs(value) <= 1 << 53 else value


def freeze_plain_lists(items: list[object], depth: int) -> tuple[object, ...] | None:
    """Freeze lists of plain values and words that are at most `depth` deep, or return None for any other list.

    The result is its own `exact_key`, so this takes one pass over a transaction where the general way takes three.
    """
    frozen: list[object] = []
    for item in items:
        if type(item) in PLAIN_OR_WORD:
            frozen.append(item)
        elif type(item) is list and depth > 1 and (inner := freeze_plain_lists(item, depth - 1)) is not None:
            frozen.append(inner)
        else:
            return None
    return tuple(frozen)


def thaw(value: object) -> object:
    """Undo `freeze`, but keep the value hashable: see `FrozenList` and `FrozenDict`."""
    cls = type(value)
    if cls is Boolean:
        return bool(value)
    if cls is tuple:
        return FrozenList([thaw(item) for item in value])  # type: ignore[attr-defined]
    if cls is frozenset:
        items: Collection[object] = value  # type: ignore[assignment]
        thawed = [thaw(item) for item in items]
        return frozenset(thawed) if any(new is not item for new, item in zip(thawed, items, strict=True)) else value
    if isinstance(value, Map):
        return FrozenDict({thaw(key): thaw(item) for key, item in value.items()})
    return value


def to_json_value(value: object) -> object:
    """Convert a value for JSON: sets become lists, and values of other non-JSON types become strings."""
    if value is None or isinstance(value, int):
        return value
    if isinstance(value, float):
        return float(value)  # msgspec encodes no subclass, such as that of EDN
    if isinstance(value, str):
        return value.encode(errors="backslashreplace").decode()
    if isinstance(value, Boolean):
        return value.value
    if isinstance(value, list | tuple):
        return [to_json_value(item) for item in value]
    if isinstance(value, set | frozenset):
        return sorted(map(to_json_value, value), key=repr)
    if isinstance(value, Mapping):
        return {str(name): to_json_value(item) for name, item in value.items()}
    return repr(value)


def exact_key(value: object) -> object:
    """Return a key that is equal only for equal values of the same types: 1 and 1.0 have different keys.

    It looks into tuples, sets, maps, and the fields of dataclasses, structs and attrs classes.
    """
    cls = type(value)
    if cls in PLAIN_OR_WORD:
        return value
    if isinstance(value, tuple):
        parts = tuple(value) if _is_all_plain(value) else tuple([exact_key(item) for item in value])
        return parts if cls in (tuple, FrozenList) else (cls, parts)
    if cls is frozenset:
        return value if _is_all_plain(value) else frozenset([exact_key(item) for item in value])  # type: ignore[arg-type, attr-defined]
    return (cls, _contents_key(cls, value))


def _contents_key(cls: type, value: object) -> object:
    """Return a key that distinguishes the values of one class."""
    if cls in (float, complex, Decimal):
        return repr(value)  # 0.0 equals -0.0
    if isinstance(value, set | frozenset):
        return frozenset([exact_key(item) for item in value])
    if isinstance(value, Mapping):
        return frozenset([(exact_key(name), exact_key(item)) for name, item in value.items()])
    if isinstance(value, list):
        return tuple([exact_key(item) for item in value])
    names = _compared_fields(cls)
    return tuple([exact_key(getattr(value, name)) for name in names]) if names else value


@lru_cache(maxsize=1024)
def _compared_fields(cls: type) -> tuple[str, ...]:
    """Return the fields by which objects of a class are compared, if the class declares them."""
    if is_dataclass(cls):
        return tuple(field.name for field in fields(cls) if field.compare)
    if issubclass(cls, msgspec.Struct):
        return cls.__struct_fields__
    return tuple(field.name for field in getattr(cls, "__attrs_attrs__", ()) if field.eq)


def _is_all_plain(items: Collection[object]) -> bool:
    """Return whether all items are plain, or tuples of plain items, which can be compared as they are."""
    types = set(map(type, items))
    if types == ONLY_TUPLES:
        types = set(map(type, chain.from_iterable(items)))  # type: ignore[arg-type]
    return types <= PLAIN_OR_WORD
