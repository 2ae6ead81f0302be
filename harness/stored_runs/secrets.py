"""The secrets in the raw files of a stored run. Whatever shows a part of its logs or its history must hide them."""

from __future__ import annotations

import re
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
        return _add_noted_secrets(given, run, (status.st_ino, status.st_mtime_ns, status.st_size))
    return given


@lru_cache(maxsize=16)  # one page reads the logs several times
def _add_noted_secrets(given: Secrets, run: Path, _version: tuple[int, ...]) -> Secrets:
    results = read_results(run)
    occurrences = results.variables if results else read_json(run / SECRET_PLACES, list[Occurrence])
    if not occurrences:
        return given
    inventory = Inventory()
    inventory.add_public_words(re.findall("[A-Za-z]+", read_test(run).system))
    noted = read_occurrences(run, occurrences, inventory)
    return select_secrets([*noted, *given.values], list_public_texts(run, results))


def list_public_texts(run: Path, results: Results | SavedResults | None) -> list[str]:
    """Return the texts that say which run this is, and what it has tested."""
    texts = [str(run.absolute())]
    if results is not None:
        texts += [results.command, results.version, results.system_version]
        texts += list_strings([results.images or {}, [program.path for program in results.programs.values()]])
    return texts
