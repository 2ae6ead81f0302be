"""What a workload supplies so that a healed cluster can be audited (`run.recovery`): probes, and reads of keys."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, ClassVar, NamedTuple, Protocol, runtime_checkable

from msgspec.structs import replace

from splitbrain.checkers.history import NEMESIS, Event, Key
from splitbrain.checkers.history.display import format_values
from splitbrain.checkers.models.properties import FINAL_READ
from splitbrain.harness.generator import Template
from splitbrain.harness.workloads.base import Workload


class NoSuccess(Exception):  # noqa: N818 - an outcome, not a malfunction
    """An operation did not do what it had to. The message is the client's error, or what was wrong with the reply."""

    def __init__(self, completion: Event, problem: str | None = None) -> None:
        super().__init__(problem or str(completion.error))
        self.completion = completion


Perform = Callable[[Template], Awaitable[Event]]
"""Carries out an operation as part of the history, and returns its completion. Raises `NoSuccess` unless it is `ok`."""


class Probe(Protocol):
    """An attempt to make one `kind` of operation succeed on a client's `thread`. No other client updates its `key`."""

    kind: str
    thread: int
    thread_count: int

    @property
    def key(self) -> Key:
        """The key, which a workload without independent keys ignores."""

    async def perform(self, operation: Template) -> Event:
        """See `Perform`. An operation of another kind only prepares the key, and may go to another node."""

    def new_value(self) -> int:
        """Return a value that has not been written yet."""

    def list_events(self) -> Sequence[Event]:
        """Return the events of the key so far, and those of the faults."""

    async def wait(self) -> bool:
        """Pause before asking again for something that is on its way. Return False if it is time to give up."""


class Turn(NamedTuple):
    """A node's part in reading a key by updating it: a client's `thread`, and a `value` that the key never had."""

    perform: Perform
    thread: int
    value: int


@runtime_checkable
class ReadsByUpdating(Protocol):
    """A workload whose keys can only be looked at by updating them; see `run.recovery.updates`."""

    def build_warm_up(self, unused_key: int) -> Template:
        """Return an operation that does nothing to the key."""

    async def read_by_updating(self, key: int, turns: Sequence[Turn]) -> None:
        """Make each node give a reply that depends on its copy of the key. Raises `NoSuccess`."""


class LargeUpdate(NamedTuple):
    """The `size` in bytes of a value that a `key` has accepted."""

    size: int
    key: Key


class Group(NamedTuple):
    """A request of this `kind` that names several `keys`, or several accounts."""

    kind: str
    keys: tuple[Key, ...]
    build: Callable[[Callable[[], int]], Template]
    """Returns the operation, given a source of new values."""


class Missing(NamedTuple):
    """An acknowledged update that a reply lacks. Unless that `is_certain`, another update may have replaced it."""

    description: str
    is_certain: bool = True


FindMissing = Callable[[Key, Any], Missing | None]
"""Returns what a key's state lacks, if anything. A malformed state lacks nothing, since the check reports that."""


class Preparation:
    """What a client does before it updates a key that a quota makes it use again. By default, it reads the key."""

    is_needed_once = True

    def __init__(self, build_read: Callable[[Key], Template | None]) -> None:
        self._build_read = build_read

    def list_steps(self, key: Key) -> Sequence[Template]:
        read = self._build_read(key)
        return [] if read is None else [read]

    def has_worked(self, completion: Event) -> bool:
        return completion.type == "ok"

    def note_event(self, event: Event) -> None:
        """Follow the history, if the steps depend on it."""


class Auditable(Workload):
    """A workload that takes part in audits, if it `is_auditable`. The defaults suit one whose keys have a `read`."""

    read_kind: ClassVar[str | None] = "read"
    """The kind of operation that `read_state` uses. None if no operation shows a key without changing it."""
    checks_last_read: ClassVar[bool] = False
    """Whether `check` finds a violation if the last read of a key lags. Otherwise the audit has to report that."""
    has_independent_keys: ClassVar[bool] = True
    """Whether there can be any number of keys, so that `--preload` is possible."""
    can_update_once: ClassVar[bool] = False
    """Whether the generator follows `Pace.updates_once`. Otherwise its writers compete in every round."""
    key_delete_kind: ClassVar[str | None] = None
    """The kind of operation that deletes a whole key, and so makes room under a quota."""
    new_key_count: ClassVar[int] = 8
    """How many keys the calm uses, and how many an audit creates."""
    sampled_key_count: ClassVar[int] = 100
    """How many old keys an audit updates at most."""
    preloaded_keys: Collection[Key] = ()
    """Set by the harness: the keys on which it has invoked `build_preload`."""

    def list_kinds(self) -> Sequence[str]:
        """Return the kinds of operation. Each comes after those that prepare its probe."""
        names = {method: name for name, method in self.methods.items()}
        return [names.get(method, method) for method in self.calls]

    def list_possible_kinds(self) -> Sequence[str]:
        """Return the kinds, including those that only some clients have."""
        return self.list_kinds()

    @property
    def look_kind(self) -> str:
        """The kind of operation that `look` uses, even if it changes the key."""
        return self.read_kind or self.list_kinds()[0]

    def list_update_kinds(self) -> Sequence[str]:
        """Return the kinds that `probe_key` can try. The first stores data."""
        return [kind for kind in self.list_kinds() if kind != self.read_kind]

    def list_groups(self, keys: Sequence[Key]) -> Sequence[Group]:
        """Return requests with several of these keys, such that some are likely to span shards."""
        return ()

    def find_kind(self, event: Event | Template) -> str:
        """Return the kind of an operation."""
        return "read" if event.f == FINAL_READ else event.f

    def find_keys(self, event: Event | Template) -> Sequence[Key]:
        """Return the keys of an operation."""
        return [event.key]

    def rename_keys(self, event: Event, rename: Callable[[Key], Key]) -> Event:
        """Return the same operation on other keys."""
        return replace(event, key=rename(event.key))

    def shows_success(self, completion: Event) -> bool:
        """Return whether the completion shows that its kind of operation works."""
        return completion.type == "ok"

    def notes_new_client(self, completion: Event) -> bool:
        """Return whether the operation was not sent, and only records that its client's sessions have ended."""
        return False

    async def run_probe(self, probe: Probe) -> None:
        """Perform an operation of the probe's kind on a fresh key, such that it must succeed. Raises `NoSuccess`."""
        await probe.perform(Template(probe.kind, probe.key, probe.new_value()))

    async def probe_key(self, probe: Probe, state: object) -> None:
        """Do what `run_probe` does, on a key that may hold data. Before an update, `state` is what a read has shown."""
        await self.run_probe(probe)

    def is_small(self, value: int) -> bool:
        """Return whether the system stores the value in a few bytes, so that no limit on sizes can refuse it."""
        return True

    @property
    def max_size(self) -> int | None:
        """The size of the largest value in bytes, if values have many sizes."""
        return None

    def has_size(self, value: int, size: int) -> bool:
        """Return whether the system stores the value in that many bytes, or nearly as many."""
        return False

    def list_largest_updates(self, events: Sequence[Event]) -> Sequence[LargeUpdate]:
        """If values have many sizes, return the largest acknowledged update for each power of two."""
        return ()

    def list_stored_keys(self, events: Sequence[Event]) -> list[Key]:
        """Return the keys that hold data after these events, in the order of their first updates."""
        updates = (event for event in events if event.type == "ok" and event.process != NEMESIS)
        acknowledged = (event for event in updates if self.is_update(event) and self.shows_success(event))
        return list(dict.fromkeys(key for event in acknowledged for key in self.find_keys(event)))

    def prepare_reuse(self, list_history: Callable[[], Iterable[Event]]) -> Preparation:
        """Return what keeps an update of a used key from hiding a loss. `list_history` returns the events so far."""
        return Preparation(self.build_read_before_reuse)

    def build_read_before_reuse(self, key: Key) -> Template | None:
        """Return a read that shows what an update may overwrite, or None if there is no need or no such read."""
        return None if self.read_kind is None else Template(self.read_kind, key)

    def build_preload(self, key: int, value: int, thread: int) -> Template:
        """Return an update with which a client's `thread` stores data under a fresh key. No other key has `value`."""
        return Template(self.list_update_kinds()[0], key, value)

    async def look(self, probe: Probe, earlier: object) -> object:
        """Show what has become of the probe's key, and return that. The default is `read_state`."""
        return await self.read_state(probe.key, probe.perform, earlier)

    async def read_state(self, key: Key, perform: Perform, earlier: object) -> object:
        """Return what a node has under the key. `earlier` is its last answer, or None. Raises `NoSuccess`."""
        completion = await perform(Template("read", key))
        return completion.value

    def extract_content(self, state: object) -> object:
        """Return the part of a state on which all replicas should agree."""
        return state

    def expect_updates(self, events: Sequence[Event]) -> FindMissing | None:
        """If reads may lag, return what tells whether one has caught up with these events."""
        return None

    @property
    def reads_may_lag(self) -> bool:
        """Whether a correct node may answer a read without an update that has been acknowledged."""
        return self.expect_updates(()) is not None

    def expect_last_updates(self, events: Sequence[Event]) -> Mapping[Key, object]:
        """If `check` lets any update of a key win, return what each key holds if the last of these updates does."""
        return {}


def expect_elements(acknowledged: Iterable[tuple[Key, object]]) -> FindMissing:
    """Return the expectation that each key holds a list with its acknowledged elements, which are integers."""
    by_key = defaultdict[Key, list[object]](list)
    for key, element in acknowledged:
        by_key[key].append(element)

    def find_missing(key: Key, state: object) -> Missing | None:
        elements = state or []
        if not isinstance(elements, list) or any(type(element) is not int for element in elements):
            return None
        missing = [element for element in by_key[key] if element not in elements]
        return Missing(format_values(missing)) if missing else None

    return find_missing


def sort_elements(state: object) -> object:
    """Return a collection in a fixed order, so that replicas can be compared. Null stands for an empty one."""
    elements = state or []
    return sorted(elements, key=repr) if isinstance(elements, list) else state
