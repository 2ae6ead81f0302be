"""Decide what the data of a run is like: whether some of it is deleted, and how large its values are."""

from __future__ import annotations

from collections.abc import Collection

from splitbrain.harness.checks.exercised import DELETES, SIZES, report_omission
from splitbrain.harness.clients.deletes import DELETE_OPERATIONS
from splitbrain.harness.clients.padding import Padding
from splitbrain.harness.definition.revisions import find_first_revision
from splitbrain.harness.definition.test import Test
from splitbrain.harness.gaps import Gap
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.support import find_max_value_bytes
from splitbrain.harness.workloads.base import Workload
from splitbrain.harness.workloads.deletion import Deleting
from splitbrain.harness.workloads.register import Register


def create_workload(test: Test, system: System) -> Workload:
    """Return a workload for the clients of one cluster. To check a history, `Test.new_workload` is enough."""
    workload = test.new_workload()
    if not (workload.varies_data and test.behaviour.varies_data):
        return workload
    if isinstance(workload, Deleting):
        workload.may_delete = bool(system.can_delete)
    max_bytes = find_max_value_bytes(system)
    if isinstance(workload, Register) and max_bytes is not None:
        workload.stored_padding = Padding(max_bytes)
    return workload


def get_padding(workload: Workload) -> Padding | None:
    """Return how the workload varies the sizes of its values, if it does."""
    return workload.stored_padding if isinstance(workload, Register) else None


def list_data_warnings(test: Test, system: System, workload: Workload) -> dict[str, str]:
    """Return what the adapter offers, but the workload of a cluster could not test, by topic."""
    warnings = {}
    could_delete = isinstance(workload, Deleting) and workload.client_can_delete and system.can_delete
    if could_delete and test.simulates_programs and not test.behaviour.varies_data:
        # A pinned seed without a revision is repeated with deletes if it has this warning (`testing.run`).
        problem = f"the client can delete, but revision {test.revision_number} has no deletes"
        warnings[DELETES] = f"{problem}; set revision={find_first_revision(lambda behaviour: behaviour.varies_data)}"
    padding = get_padding(workload)
    if padding is not None and (refusals := padding.describe_refused_sizes()):
        warnings[SIZES] = refusals
    return warnings


def list_data_omissions(test: Test, system: System, kinds: Collection[str]) -> list[Gap]:
    """Return what the run's data lacked. These `kinds` of operation have succeeded."""
    workload = create_workload(test, system)
    gaps = []
    if DELETE_OPERATIONS.isdisjoint(kinds):
        gaps.append(report_omission(DELETES, _advise_on_deletes(test, system, workload)))
    if get_padding(workload) is None:
        gaps.append(report_omission(SIZES, _advise_on_sizes(test, workload)))
    return gaps


def _advise_on_revision(test: Test) -> str:
    if test.simulates_raft and not test.explore:
        return "use --nemesis explore, since other seeds of the simulated Raft keep their old histories"
    return f"use revision {find_first_revision(lambda behaviour: behaviour.varies_data)} or later"


def _advise_on_deletes(test: Test, system: System, workload: Workload) -> str:
    if not test.behaviour.varies_data:
        return _advise_on_revision(test)
    if not system.can_delete:
        return "remove `can_delete` from the adapter or the Compose section"
    advice = "give the client `erase(key)` for registers, or `remove(key, element)` for sets"
    return advice if workload.varies_data else f"add the workload register or set, and {advice}"


def _advise_on_sizes(test: Test, workload: Workload) -> str:
    if not test.behaviour.varies_data:
        return _advise_on_revision(test)
    advice = "set `max_value_bytes` in the adapter or the Compose section if the client can store strings"
    has_registers = isinstance(workload, Register) and workload.varies_data
    return advice if has_registers else f"add the workload register, and {advice}"
