"""Mix deletes into a workload, in such a way that they cover up no loss.

A delete destroys the evidence of a lost update, and an indeterminate delete explains any later absence. So the
workload's own data is never deleted. Instead, a share of the operations goes to *items*: extra registers, or extra
elements of sets. Each item gets a short series of updates, such as a write, a delete and another write:

- The updates never overlap, and no update follows an indeterminate update.
- Before each further update, the item is read through every node that has a free client. If any node does not show
  the last update, the item is left alone for the time being.
- Some items are set aside after their first update. Deleted data comes back from old files, and from replicas that had
  it before they were away.

Under eventual consistency, a delete need only beat what its node has seen. So there, one client does all of this.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Sequence
from random import Random
from typing import ClassVar

from msgspec import Struct

from splitbrain.checkers.history import Event, Key, Process
from splitbrain.checkers.models.properties import EVENTUAL
from splitbrain.harness.clients.base import Client, Indefinite
from splitbrain.harness.clients.deletes import ask_for_deletes
from splitbrain.harness.generator import Context, Generator, Step, Template, Thread
from splitbrain.harness.generator.interpreter import Completion
from splitbrain.harness.workloads.auditable import Auditable, Probe
from splitbrain.harness.workloads.pace import Pace

_SHARE = 1 / 4
"""The share of all operations that go to items. Most of them are reads."""

_EARLY_SHARE = 2 / 3
_EARLY_OPERATIONS = 15
"""At first the share is higher, so that even a slow run has deleted something before its first fault."""

_MAX_ACTIVE_ITEMS = 4
"""An item may wait for a node that is cut off. Others continue meanwhile."""

_EARLY_ITEMS = 2
"""So many items are written and set aside at once, because the first fault of an episode follows its first update."""

_SET_ASIDE_SHARE = 1 / 2
_RESUMED_SHARE = 1 / 4
"""How often the next item is an old one. Fewer are resumed than set aside, so they get older during the run."""

PlanItem = Callable[[Key, Random], Sequence[Template]]
"""Returns the updates of a new item, given a key on which the workload's own operations compete."""


class Deleting(Auditable):
    """A workload that deletes data if it `varies_data`, the test allows it, and the client has the method."""

    delete_kind: ClassVar[str]
    """The name of the operation, and of the client's method."""
    may_delete = False
    """Set by the harness: whether the test and the adapter allow deletes."""
    client_can_delete: bool | None = None
    """None until a client has been opened."""

    @property
    def has_deletes(self) -> bool:
        return self.may_delete and bool(self.client_can_delete)

    @abstractmethod
    def reflects(self, state: object, update: Template) -> bool:
        """Return whether the result of a read shows that this is the last update of its item."""

    @classmethod
    def operation_names(cls) -> list[str]:
        names = super().operation_names()
        return sorted([*names, cls.delete_kind]) if cls.varies_data else names

    def list_kinds(self) -> Sequence[str]:
        kinds = super().list_kinds()
        return [*kinds, self.delete_kind] if self.has_deletes else kinds

    def list_possible_kinds(self) -> Sequence[str]:
        return [*self.list_kinds(), self.delete_kind]

    async def carry_out(self, client: Client, operation: Event) -> Completion:
        if self.varies_data and self.client_can_delete is None:
            self.client_can_delete = self.delete_kind in await ask_for_deletes(client)
        return await super().carry_out(client, operation)

    async def call_delete(self, client: Client, *arguments: object) -> Completion:
        """Call the client's method, and return the completion. Raises as `Workload.call` does."""
        if await client.call(self.delete_kind, *arguments) is False:
            # The delete may have been refused. Or the client has retried it, and found that it had worked.
            raise Indefinite(f"{self.delete_kind} returned False")
        return Completion("ok")

    async def probe_delete(self, probe: Probe, update: Template, delete: Template) -> None:
        """Perform the update, give reads a moment to show it, and delete it. Raises `NoSuccess`.

        The update may never show, if an earlier write is allowed to win.
        """
        await probe.perform(update)
        while True:
            read = await probe.perform(Template("read", probe.key))
            if self.reflects(read.value, update) or not await probe.wait():
                break
        await probe.perform(delete)


class _Item(Struct, eq=False):
    """A value or an element, with the series of updates that it is to get."""

    updates: Sequence[Template]
    will_be_set_aside: bool
    acknowledged: int = 0
    """How many of the updates are done."""
    owner: Process | None = None
    """The only process that may work on the item, if there is one."""
    asked_nodes: set[int] = set()
    is_confirmed: bool = False
    """Whether one of the `asked_nodes` has shown the last update."""

    def forget_reads(self) -> None:
        self.asked_nodes.clear()
        self.is_confirmed = False


class WithDeletes:
    """The operations of `ordinary`, and the operations on items. It follows the ledger, so it has state."""

    def __init__(self, ordinary: Generator, workload: Deleting, pace: Pace, plan_item: PlanItem) -> None:
        assert pace.disruptions is not None
        self._ordinary = ordinary
        self._workload = workload
        self._node_count = pace.nodes
        self._disruptions = pace.disruptions
        self._change_count = pace.disruptions.change_count
        self._plan_item = plan_item
        self._busy_key: Key = pace.first_key

        self._turns = 0
        self._created = 0
        self._ready: list[_Item] = []
        self._pending: dict[Process, _Item] = {}
        self._set_aside: list[_Item] = []

    def next(self, context: Context) -> Step | None:
        if self._is_turn_of_items(context):
            self._follow_ledger()
            if operation := self._continue_any_item(context):
                return operation, self

        step = self._ordinary.next(context)
        assert step is not None, "the operations of a workload are endless"
        answer, self._ordinary = step
        if isinstance(answer, Event):
            self._busy_key = answer.key
        return answer, self

    def update(self, context: Context, event: Event) -> Generator:
        if event.process not in self._pending:
            self._ordinary = self._ordinary.update(context, event)
        elif event.type != "invoke":
            item = self._pending.pop(event.process)
            if event.f == "read":
                self._note_read(item, event)
            else:
                self._note_update(item, event)
        return self

    # -- choosing an item

    def _is_turn_of_items(self, context: Context) -> bool:
        if not (self._workload.has_deletes and context.free):
            return False
        self._turns += 1
        share = _EARLY_SHARE if self._turns <= _EARLY_OPERATIONS else _SHARE
        return self._created < _EARLY_ITEMS or context.random.random() < share

    def _follow_ledger(self) -> None:
        """After a crash or the like, read again before the next update, and delete something from before it."""
        if self._change_count == self._disruptions.change_count:
            return
        self._change_count = self._disruptions.change_count
        if self._set_aside and len(self._ready) < _MAX_ACTIVE_ITEMS:
            self._ready.append(self._set_aside.pop(0))
        for item in (*self._ready, *self._pending.values()):
            item.forget_reads()

    def _continue_any_item(self, context: Context) -> Event | None:
        while self._ready:
            if operation := self._continue(self._ready.pop(), context):
                return operation
        if len(self._pending) >= _MAX_ACTIVE_ITEMS:
            return None
        return self._continue(self._choose_next_item(context.random), context)

    def _choose_next_item(self, random: Random) -> _Item:
        if self._created > _EARLY_ITEMS and self._set_aside and random.random() < _RESUMED_SHARE:
            return self._set_aside.pop(random.randrange(len(self._set_aside)))
        self._created += 1
        if self._created <= _EARLY_ITEMS + 1:  # one goes straight on, so that there is a delete before the first fault
            will_be_set_aside = self._created <= _EARLY_ITEMS
        else:
            will_be_set_aside = random.random() < _SET_ASIDE_SHARE
        return _Item(self._plan_item(self._busy_key, random), will_be_set_aside)

    # -- the operations on one item

    def _continue(self, item: _Item, context: Context) -> Event | None:
        """Invoke the item's next operation. If it has none just now, set it aside."""
        processes = {thread: context.processes.get(thread, thread) for thread in context.threads}
        if item.owner not in (None, *processes.values()):
            return None  # the process has ended with an indeterminate operation
        threads = [thread for thread in context.free if item.owner in (None, processes[thread])]
        unasked = [thread for thread in threads if self._find_node(thread) not in item.asked_nodes]
        is_new = not item.acknowledged

        if unasked and not is_new:
            thread = context.random.choice(unasked)
            item.asked_nodes.add(self._find_node(thread))
            operation = context.invocation(thread, "read", item.updates[0].key)
        elif threads and (is_new or item.is_confirmed):
            operation = context.invocation(context.random.choice(threads), *item.updates[item.acknowledged])
        else:
            self._put_aside(item)
            return None
        self._pending[operation.process] = item
        return operation

    def _note_read(self, item: _Item, completion: Event) -> None:
        if item.acknowledged == len(item.updates):
            return  # this read was only to see whether the last update shows at once
        if completion.type != "ok":
            self._ready.append(item)
        elif self._workload.reflects(completion.value, item.updates[item.acknowledged - 1]):
            item.is_confirmed = bool(item.asked_nodes)  # or the ledger has changed since the read began
            self._ready.append(item)
        else:
            self._put_aside(item)

    def _note_update(self, item: _Item, completion: Event) -> None:
        if completion.type != "ok":
            # A write is not tried again, since values are unique. But a delete may just have gone to a follower.
            if completion.type == "fail" and completion.f == self._workload.delete_kind:
                self._put_aside(item)
            return
        item.acknowledged += 1
        item.forget_reads()
        if self._workload.consistency == EVENTUAL:
            item.owner = completion.process
        if item.will_be_set_aside:
            self._put_aside(item)
        else:
            self._ready.append(item)

    def _put_aside(self, item: _Item) -> None:
        item.will_be_set_aside = False
        item.forget_reads()
        self._set_aside.append(item)

    def _find_node(self, thread: Thread) -> int:
        return int(thread) % self._node_count
