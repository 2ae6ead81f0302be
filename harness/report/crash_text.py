"""Put a stored crash into words, for the terminal, the page and bug reports. The caller must escape the text."""

from __future__ import annotations

from pathlib import Path

from splitbrain.harness.agent.disk_layer.operations import DURABLE, MAX_OPERATIONS
from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.crash_recorder import Crash, FileOperation
from splitbrain.harness.nemesis import fault_type
from splitbrain.harness.nemesis.faults.packets import spell_out_units
from splitbrain.harness.nemesis.impact import FaultRow
from splitbrain.harness.report.evidence import describe_evidence, read_losses
from splitbrain.harness.safety.escape import short
from splitbrain.harness.stored_runs.crash_files import locate_archive, locate_record, read_crashes
from splitbrain.harness.stored_runs.run import SavedResults, read_results
from splitbrain.harness.timeline.crash_choice import choose_reported_crashes, list_causes

ORDER_OF_SUSPECTS = "These crashes may have done the harm. The likeliest comes first."


def describe_likeliest_crash(run: Path) -> str | None:
    """Return the likeliest suspect of the run's deciding failure, with its file. None if the run has kept no crash."""
    crashes = read_crashes(run)
    results = read_results(run) if crashes else None
    if results is None or not results.signatures:
        return None
    suspects = choose_reported_crashes(crashes, results, results.find_deciding_failure())
    if not suspects:
        return None
    locate = locate_record if suspects[0].no_data else locate_archive
    return f"{locate(Path(), suspects[0])}: {short(describe_crash(suspects[0], results), 200)}"


def describe_crash(crash: Crash, results: SavedResults) -> str:
    """Return which node it was, when, and what had happened to it."""
    causes = [_describe_cause(row, crash.node) for row in list_causes(crash, results.fault_rows)]
    if crash.has_exited:
        causes.append("it had exited by itself")
    text = f"{crash.node} as it was at {crash.time:.3f} s"
    if causes:
        text += f", after {'; '.join(causes)}"
    return short(text, 1000)


def _describe_cause(row: FaultRow, node: str) -> str:
    """Name the fault, with its evidence only if that says what became of the node's data."""
    fault = fault_type(row.fault)
    text = f"{row.fault}: {spell_out_units(row.resolved)}"
    if row.reads_copies:
        return f"a closing fault, which only served to read each node's data ({text})"
    if loss := read_losses(row).get(node):
        return f"a power failure in which it lost {loss.summarize()} ({text})"
    if fault.loses_data or fault.capability is Capability.DISK:
        return f"{text} ({describe_evidence(row)})"
    return text


def describe_limits(crash: Crash) -> list[str]:
    """Return a sentence for each thing that was not kept."""
    notes = [f"Its data was not kept: {short(crash.no_data)}."] if crash.no_data else []
    if crash.operations is None:
        notes.append("Its file operations were not recorded: that takes a test with disk faults on real processes.")
    if crash.earlier_operations:
        notes.append(f"Earlier file operations that are not listed: {crash.earlier_operations:,}.")
    if crash.left_out:
        notes.append(f"Other crashes of this node that were not kept: {crash.left_out:,}.")
    return notes


def format_operation(operation: FileOperation) -> str:
    return short(f"{operation.time:9.4f} s  {operation.outcome:<7}  {operation}")


def format_operations(crash: Crash) -> list[tuple[str, bool]]:
    """Return a line for each file operation and for the start of the process, and whether something went wrong."""
    if not crash.operations:
        return []
    operations = crash.operations[-MAX_OPERATIONS:]
    lines = [(format_operation(each), each.outcome != DURABLE) for each in operations]
    if earlier := sum(each.time < crash.began for each in operations):
        lines.insert(earlier, (f"{crash.began:9.4f} s  --- the process starts ---", False))
    ending = "exits" if crash.has_exited else "is ended"
    lines.append((f"{'':11}  --- the process {ending} ---", False))
    return lines
