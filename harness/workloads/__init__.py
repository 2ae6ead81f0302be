"""The workloads, which define what clients do and how the history is checked, and their registry.

Start reading at `base.Workload`, and then at `register` for an example.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from splitbrain.harness.registry import OpenRegistry

if TYPE_CHECKING:
    from splitbrain.harness.workloads.base import Workload

WORKLOADS: OpenRegistry[Workload] = OpenRegistry(
    "workload",
    "splitbrain.harness.workloads.base:Workload",
    {
        "register": "splitbrain.harness.workloads.register:Register",
        "cas-register": "splitbrain.harness.workloads.register:CasRegister",
        "eventual-register": "splitbrain.harness.workloads.register:EventualRegister",
        "set": "splitbrain.harness.workloads.set:Set",
        "set-full": "splitbrain.harness.workloads.set:SetFull",
        "queue": "splitbrain.harness.workloads.queue:Queue",
        "total-queue": "splitbrain.harness.workloads.queue:TotalQueue",
        "at-least-once-queue": "splitbrain.harness.workloads.queue:AtLeastOnceQueue",
        "counter": "splitbrain.harness.workloads.counter:Counter",
        "unique-ids": "splitbrain.harness.workloads.unique_ids:UniqueIds",
        "lock": "splitbrain.harness.workloads.lock:Lock",
        "bank": "splitbrain.harness.workloads.bank:Bank",
        "log": "splitbrain.harness.workloads.log:Log",
        "list-append": "splitbrain.harness.workloads.transactions:ListAppend",
        "rw-register": "splitbrain.harness.workloads.transactions:RwRegister",
        "predicate": "splitbrain.harness.workloads.transactions:Predicate",
        "watch": "splitbrain.harness.workloads.watch:Watch",
        "scan": "splitbrain.harness.workloads.watch:Scan",
        "feed": "splitbrain.harness.workloads.watch:Feed",
    },
)


def is_served(workload: type[Workload], served: Collection[str]) -> bool:
    """Return whether a client that supports the `served` workloads has every method that `workload` calls.

    A workload with transactions must itself be in `served`.
    """
    if workload.name in served:
        return True
    if workload.has_transactions:  # they call one method with different steps
        return False
    return {*workload.calls} <= {call for name in served if name in WORKLOADS for call in WORKLOADS[name].calls}
