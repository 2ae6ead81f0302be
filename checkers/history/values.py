"""Values in a history, made comparable.

In Python 1 == 1.0 == True, and NaN equals nothing, not even itself. But a register that holds 1 must not be read as
true, and no reply can be compared with NaN.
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
        return "a text that no get sees"


UNSEEN: Final = Unseen()
"""Stands for every text that is not the beginning of any text that a `get` returned. It equals no text."""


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


class Map(Mapping[object, object]):
    """A hashable map. It equals a dict with the same entries."""

    __slots__ = ("_found", "_hash")

    def __init__(self, found: Mapping[object, object]) -> None:
        self._found = dict(found)
        self._hash = hash(frozenset(self._found.items()))

    def __getitem__(self, key: object) -> object:
        return self._found[key]

    def __iter__(self) -> Iterator[object]:
        return iter(self._found)

    def __len__(self) -> int:
        return len(self._found)

    def __eq__(self, other: object) -> bool:
        return self._found == (other._found if isinstance(other, Map) else other)

    def __hash__(self) -> int:
        return self._hash

    def __repr__(self) -> str:
        """Return the entries in an order that depends neither on the process nor on how they were written."""
        return f"{{{', '.join(sorted(f'{key!r}: {value!r}' for key, value in self.items()))}}}"


class Items(tuple[object, ...]):
    """A list as a user's model gets it: a tuple that also equals the list that was recorded."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return tuple.__eq__(self, tuple(other) if isinstance(other, list) else other)

    def __ne__(self, other: object) -> bool:
        return not self == other

    __hash__ = tuple.__hash__


class Entries(dict[object, object]):
    """A map as a user's model gets it: a dict that is hashable and cannot be changed."""

    __slots__ = ()

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(frozenset(self.items()))

    def __reduce__(self) -> tuple[type, tuple[dict[object, object]]]:
        return Entries, (dict(self),)

    def _fixed(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("values of a history cannot be changed; change a copy, such as dict(value)")

    __setitem__ = __delitem__ = __ior__ = update = pop = popitem = clear = setdefault = _fixed


TRUE, FALSE = Boolean(True), Boolean(False)
TUPLES = {tuple}
PLAIN = frozenset(
    {int, str, NoneType, Boolean, Unseen, msgspec.UnsetType}
)  # types whose values equal no other value that a history has


class NotAValueError(TypeError):
    """A value that cannot be compared. The message continues a sentence that begins with the value."""


def freeze(value: object) -> object:
    """Return the value with lists as tuples, sets as frozensets, maps as `Map` and booleans as `Boolean`.

    Raises NotAValueError for a value that has no hash or does not equal itself (NaN).
    """
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value
    if kind is bool:
        return TRUE if value else FALSE
    if isinstance(value, list | tuple):
        return tuple([freeze(item) for item in value])
    if isinstance(value, set | frozenset):
        return frozenset([freeze(item) for item in value])
    if isinstance(value, dict):
        return Map({freeze(key): freeze(item) for key, item in value.items()})
    if kind.__module__ == "numpy" and hasattr(value, "tolist"):  # neither bool nor list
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


def thaw(value: object) -> object:
    """Return the value as it was recorded, but hashable: see `Items` and `Entries`."""
    kind = type(value)
    if kind is Boolean:
        return bool(value)
    if kind is tuple:
        return Items([thaw(item) for item in value])  # type: ignore[attr-defined]
    if kind is frozenset:
        items: Collection[object] = value  # type: ignore[assignment]
        found = [thaw(item) for item in items]
        return frozenset(found) if any(one is not item for one, item in zip(found, items, strict=True)) else value
    if isinstance(value, Map):
        return Entries({thaw(key): thaw(item) for key, item in value.items()})
    return value


def plain(value: object) -> object:
    """Return the value as JSON can hold it: sets as lists, and what is not of JSON's types as text."""
    if value is None or isinstance(value, int):
        return value
    if isinstance(value, float):
        return float(value)  # msgspec encodes no subclass, such as that of EDN
    if isinstance(value, str):
        return value.encode(errors="backslashreplace").decode()
    if isinstance(value, Boolean):
        return value.value
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    if isinstance(value, set | frozenset):
        return sorted(map(plain, value), key=repr)
    if isinstance(value, Mapping):
        return {str(name): plain(item) for name, item in value.items()}
    return repr(value)


def exact_key(value: object) -> object:
    """Return a key that is equal only for equal values of the same types: 1 and 1.0 have different keys.

    It looks into tuples, sets, maps, and the fields of dataclasses, structs and attrs classes.
    """
    kind = type(value)
    if kind in PLAIN:
        return value
    if isinstance(value, tuple):
        parts = tuple(value) if _are_plain(value) else tuple([exact_key(item) for item in value])
        return parts if kind in (tuple, Items) else (kind, parts)
    if kind is frozenset:
        return value if _are_plain(value) else frozenset([exact_key(item) for item in value])  # type: ignore[arg-type, attr-defined]
    return (kind, _name(kind, value))


def _name(kind: type, value: object) -> object:
    """Return what distinguishes the values of one class."""
    if kind in (float, complex, Decimal):
        return repr(value)  # 0.0 equals -0.0
    if isinstance(value, set | frozenset):
        return frozenset([exact_key(item) for item in value])
    if isinstance(value, Mapping):
        return frozenset([(exact_key(name), exact_key(item)) for name, item in value.items()])
    if isinstance(value, list):
        return tuple([exact_key(item) for item in value])
    names = _fields(kind)
    return tuple([exact_key(getattr(value, name)) for name in names]) if names else value


@lru_cache(maxsize=1024)
def _fields(kind: type) -> tuple[str, ...]:
    """Return the fields by which objects of a class are compared, if the class declares them."""
    if is_dataclass(kind):
        return tuple(one.name for one in fields(kind) if one.compare)
    if issubclass(kind, msgspec.Struct):
        return kind.__struct_fields__
    return tuple(one.name for one in getattr(kind, "__attrs_attrs__", ()) if one.eq)


def _are_plain(items: Collection[object]) -> bool:
    """Return whether all items are plain, or tuples of plain items, which can be compared as they are."""
    kinds = set(map(type, items))
    if kinds == TUPLES:
        kinds = set(map(type, chain.from_iterable(items)))  # type: ignore[arg-type]
    return kinds <= PLAIN
