"""The program with which `campaign.stopped` checks one stopped run. It is no command for users.

    python -m splitbrain.harness.commands.stopped_run RUN ENDING SYSTEM WORKLOAD

SYSTEM and WORKLOAD are the custom code that the user has named, or empty. If the run is invalid, the program saves its
results. It exits with 0 if it could check the run, and otherwise says why not in its last line.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from msgspec import UNSET
from msgspec.structs import replace

from splitbrain.harness.checks.stopped import Checkpoint, UndecidedError, begin_checkpoint, judge_stopped_run
from splitbrain.harness.cluster.ledger import HISTORY_CHECK
from splitbrain.harness.commands.console.execution import write_page
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.replay.trust import with_code
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.hiding import find_option_secrets
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.safety.variables import Occurrence
from splitbrain.harness.store import CHECKPOINT, INTERRUPTED, SECRET_PLACES, RunDirectory, save, sync
from splitbrain.harness.stored_runs.artefact import build_artefact
from splitbrain.harness.stored_runs.occurrences import find_occurrences
from splitbrain.harness.stored_runs.run import read_events, read_json
from splitbrain.harness.stored_runs.secrets import read_secrets
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.values import gather_imaginary_values


def check_run(run: Path, ending: str, system: str, workload: str) -> None:
    """Check the run, and save its results if it is invalid. Raises an exception if it cannot be checked."""
    directory = RunDirectory(run.parents[1], run)
    recorded = untrusted.load(directory.definition, Test)
    if os.path.lexists(run / CHECKPOINT):
        test = with_code(recorded, system or recorded.system, workload)  # the checkpoint stands in for the adapter
        checkpoint = untrusted.load(run / CHECKPOINT, Checkpoint)
    else:
        test = with_code(recorded, system, workload)
        checkpoint = begin_checkpoint(test, None, run)
    events = read_events(directory.history) if os.path.lexists(directory.history) else []
    if events is None:
        raise UndecidedError("its history is damaged, or too large")

    results = judge_stopped_run(test, checkpoint, events, run)
    if results is None:
        return
    if not (run / INTERRUPTED).exists():
        lacks_adapter = not system and SYSTEMS.is_user_code(test.system)
        if lacks_adapter and checkpoint.has_adapter_secrets and HISTORY_CHECK in results.checks:
            raise UndecidedError("its history is invalid, but may quote secrets that only its adapter knows")
        _note_secrets(test, run, has_adapter=not lacks_adapter)
    places = read_json(run / SECRET_PLACES, list[Occurrence])
    results = replace(read_secrets(run).hide_in(results), stopped=ending, variables=places or UNSET)
    save(directory.artefact, build_artefact(recorded, results, events))
    save(directory.results, results)
    sync(directory.results)
    if (run / INTERRUPTED).exists():  # the page quotes logs, whose secrets a killed run could not note
        write_page(directory, Terminal())


def _note_secrets(test: Test, run: Path, has_adapter: bool) -> None:
    """Note where the files of a killed run have secrets, as far as this shell and the adapter still tell."""
    values = gather_imaginary_values(test.system_class) if has_adapter else []
    secrets = find_option_secrets(test.client or None, test.tuning, tuple(values))
    if places := find_occurrences(run, secrets.values):
        save(run / SECRET_PLACES, places)


if __name__ == "__main__":
    try:
        check_run(Path(sys.argv[1]), *sys.argv[2:])
    except (UndecidedError, UsageError, EnvironmentFailure, BadRecord) as error:
        sys.exit(str(error))
