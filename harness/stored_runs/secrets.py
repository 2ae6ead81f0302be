"""The secrets in the raw files of a stored run. Whatever shows a part of its logs or its history must hide them."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path

from splitbrain.harness.checks.results import Results
from splitbrain.harness.safety.hiding import Secrets, find_given_secrets, list_strings, select_secrets
from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.variables import Occurrence
from splitbrain.harness.store import RESULTS, SECRET_PLACES
from splitbrain.harness.stored_runs.occurrences import read_occurrences
from splitbrain.harness.stored_runs.run import SavedResults, read_json, read_results, read_test


def read_secrets(run: Path) -> Secrets:
    """Return the secrets that the run has noted, and those of its options and of this shell."""
    test = read_test(run)
    given = find_given_secrets(test.client, test.tuning)
    for record in (run / RESULTS, run / SECRET_PLACES):
        try:
            status = record.stat()
        except OSError:
            continue
        return _read_noted_secrets(given, run, (status.st_ino, status.st_mtime_ns, status.st_size))
    return given


@lru_cache(maxsize=16)  # one page reads the logs several times
def _read_noted_secrets(given: Secrets, run: Path, _version: tuple[int, ...]) -> Secrets:
    results = read_results(run)
    occurrences = results.variables if results else read_json(run / SECRET_PLACES, list[Occurrence])
    return add_noted_secrets(given, run, occurrences or (), results)


def add_noted_secrets(
    given: Secrets, run: Path, occurrences: Sequence[Occurrence], results: Results | SavedResults | None
) -> Secrets:
    """Return the given secrets together with the secrets at these places in the run's files."""
    if not occurrences:
        return given
    noted = read_occurrences(run, occurrences, Inventory())
    public_texts = [str(run.absolute()), read_test(run).system]
    if results is not None:
        public_texts += [results.command, *list_versions(results)]
    return select_secrets([*noted, *given.values], public_texts)


def list_versions(results: Results | SavedResults) -> list[str]:
    """Return the texts that say what a run has tested. A variable of CI may well be a part of them."""
    paths = [program.path for program in results.programs.values()]
    return [results.version, results.system_version, *list_strings([results.images or {}, paths])]
