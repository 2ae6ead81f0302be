"""`splitbrain nemesis`: list the faults, their requirements, and the evidence that proves each."""

from __future__ import annotations

from typing import Annotated

import msgspec

from splitbrain.harness.commands.console.output import Cell, Terminal
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.fault import Fault
from splitbrain.harness.nemesis.targets import TARGET_DESCRIPTIONS

_PIPED_WIDTH = 160
_EXAMPLE = "partition:majorities-ring,clock:offset=2s,kill:leader:interval=9"


def nemesis_command(
    as_json: Annotated[bool, Flag("--json", help="Print only the faults, as one JSON object.")] = False,
) -> None:
    """List the faults, with their options, environments, requirements, and the evidence that they took effect.

    splitbrain nemesis
    """
    if as_json:
        Terminal(as_json).document(
            {"faults": [_describe_fault(fault) for fault in FAULTS.values()], "targets": TARGET_DESCRIPTIONS}
        )
        return
    terminal = Terminal()
    titles = ("fault", "description", "options", "environments", "requires", "evidence")
    terminal.table(
        titles, [_format_table_row(_describe_fault(fault)) for fault in FAULTS.values()], piped_width=_PIPED_WIDTH
    )
    terminal.lines(["", "targets"], style="bold")
    terminal.lines(f"  {target:<15}{meaning}" for target, meaning in TARGET_DESCRIPTIONS.items())
    terminal.lines(["", f"splitbrain run --nemesis {_EXAMPLE}"])


class _FaultListing(msgspec.Struct):
    fault: str
    does: str
    choices: list[str]
    parameters: list[str]
    environments: list[str]
    needs: str
    proof: str
    may_break: str


def _format_table_row(row: _FaultListing) -> tuple[Cell, ...]:
    options = list(row.choices)
    if row.parameters:
        options.append(" ".join(row.parameters))
    return (row.fault, row.does, tuple(options), ", ".join(row.environments), row.needs, row.proof)


def _describe_fault(fault: type[Fault]) -> _FaultListing:
    examples = {**{name: parameter.example for name, parameter in fault.parameters.items()}, **fault.text_parameters}
    capabilities = {name: environment.capabilities for name, environment in ENVIRONMENTS.items()}
    capabilities["sim"] |= support.CAPABILITIES
    return _FaultListing(
        fault=fault.name,
        does=fault.about.does,
        choices=[f"{choice}: {' '.join(options)}" for choice, options in fault.choices.items()],
        parameters=[f"{name}={example}" for name, example in examples.items()],
        environments=[name for name, offered in capabilities.items() if fault.capability in offered],
        needs=fault.about.requires,
        proof=fault.about.proof,
        may_break=fault.about.may_break,
    )
