"""The integer loops as plain Python, and the lists that they run on. `jit.numba_backend` has them compiled."""

from array import array
from collections.abc import Callable, Mapping, MutableSequence
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, TypeVar

from splitbrain.checkers.linearizability.register import zones_kernel
from splitbrain.checkers.linearizability.search.kernels import transitions
from splitbrain.checkers.linearizability.search.kernels.arrays import TRIE_WORDS, Integers, Sizes, Trie

if TYPE_CHECKING:
    from splitbrain.checkers.linearizability.search.kernels.memory import Memory

    Words = array[int]

Functions = Mapping[str, Callable[..., Any]]
Loop = TypeVar("Loop", bound=Callable[..., Any])


class Loops:
    """The loops, and arrays for them."""

    compiled = False
    word_bytes = 36  # a list element and the integer that it refers to
    search: Functions = MappingProxyType({"insert": transitions.insert})
    register: Functions = MappingProxyType(vars(zones_kernel))

    @property
    def has_search(self) -> bool:
        """Whether a search can begin without waiting for the compiler."""
        return True

    def of(self, loop: Loop) -> Loop:
        """Return a function of this package, compiled if these loops are."""
        return loop

    def lean(self, loop: Loop) -> Loop:
        """Return the same for one that allocates nothing, and so need not count references to its arrays."""
        return loop

    def shared(self, values: Integers) -> MutableSequence[int]:
        """Return the same array, not a copy, such that Python reads and writes single elements quickly."""
        same: list[int] = values
        return same

    def memory(self, sizes: Sizes) -> "Memory":
        """Return the memory for a search."""
        from splitbrain.checkers.linearizability.search.kernels.memory import Memory

        return Memory(sizes)

    def trie_words(self, nodes: int) -> Integers:
        """Return the room for a trie, as a search takes it."""
        return Trie(*([0] * nodes for _ in range(TRIE_WORDS)))

    def trie(self, words: Integers) -> Trie:
        """Return the trie in that room."""
        trie: Trie = words
        return trie

    def filled(self, size: int, value: int) -> Integers:
        """Return an array of that size with every element set to `value`."""
        return [value] * size

    def array(self, values: Any) -> Integers:  # noqa: ANN401  (a list or an array)
        """Return a new array of these integers."""
        return list(values)

    def view(self, values: Any) -> Integers:  # noqa: ANN401  (an array of machine words)
        """Return the same integers for reading only."""
        return values

    def bytes_of(self, blob: bytes | bytearray) -> Integers:
        """Return the bytes for reading only."""
        return blob

    def gather(self, values: Integers, places: Integers) -> Integers:
        """Return the values at these places."""
        return [values[place] for place in places]

    def listed(self, values: Integers) -> list[int]:
        """Return the elements as a list of Python integers."""
        return list(values)

    def words(self, values: Integers) -> "Words":
        """Return the elements as an array of machine words."""
        return array("q", values)

    def numbered(self, *columns: "Words") -> tuple[Integers, int]:
        """Return the joined columns with each distinct value replaced by a number from 0, and their count."""
        numbers: dict[int, int] = {}
        return [numbers.setdefault(value, len(numbers)) for column in columns for value in column], len(numbers)

    def sorted_places(self, *keys: Integers) -> Integers:
        """Return the places sorted by the first key, then by the next. O(n log n)."""
        rows = list(zip(*keys, strict=True))
        return sorted(range(len(rows)), key=rows.__getitem__)

    def split(self, earliest: Integers, latest: Integers) -> tuple[Integers, Integers]:
        """Return the places where `earliest` is less, sorted by it, and all others, sorted by `latest`."""
        places = range(len(earliest))
        forwards = sorted((place for place in places if earliest[place] < latest[place]), key=earliest.__getitem__)
        backwards = sorted((place for place in places if earliest[place] >= latest[place]), key=latest.__getitem__)
        return forwards, backwards
