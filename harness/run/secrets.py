"""Hide secrets in everything that leaves a run: its results, its notices and its exceptions.

This module reaches every string of the results, so a new field needs no care. Rows, signatures and the reports of
campaigns are all made from the results, so they have no secrets either. The raw files of the run stay as they are. The
run only notes where they have secrets, so that the secrets can be hidden when the files are quoted later.

Two kinds of new code have to hide secrets themselves:

- Code that shows a part of a run's raw files uses `stored_runs.lines.read_lines` for a log, and
  `stored_runs.secrets.read_secrets` for anything else.
- Code that shows the options of a test uses `str(cell)` or `hide_option`.

Hide the secrets in a text before you wrap it, draw it or put it into markup, since a secret that is split or escaped
may not be recognized. Add each new input or output to tests/harness/run/test_secrets.py, which plants a secret in every
input and searches every output.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.options import to_arguments
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.failures.signature import plain_words
from splitbrain.harness.safety.hiding import Secrets, list_strings, select_secrets
from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.matching import Value
from splitbrain.harness.safety.placeholders import FREE_TEXT_OPTIONS
from splitbrain.harness.safety.secrecy import MIN_SECRET_LENGTH
from splitbrain.harness.store import SECRET_PLACES, Say, save
from splitbrain.harness.stored_runs.occurrences import find_occurrences
from splitbrain.harness.stored_runs.secrets import list_versions
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.run_state import get_run_state
from splitbrain.harness.systems.values import gather_run_values


class RunSecrets:
    """The secrets of a run in the directory `run`. They grow as the adapter describes its nodes."""

    def __init__(self, test: Test, system: System, run: Path) -> None:
        self._test = test
        self._system = system
        self._run = run
        options = {name: value for name, value in test.options().items() if name not in FREE_TEXT_OPTIONS}
        self._public_texts = ["--seed", "--revision", *to_arguments(options), str(run.absolute())]
        self._gathered: tuple[int, Inventory, Secrets] | None = None

    def find(self) -> Secrets:
        """Return the secrets that are known by now."""
        return self._gather()[1]

    def hide_in_notices(self, say: Say) -> Say:
        return lambda notice: say(self.find().hide(notice))

    def hide_in_results(self, results: Results) -> Results:
        """Return the results without secrets, and with the places at which the run's files have them."""
        inventory, _ = self._gather()
        texts = list(dict.fromkeys(list_strings(msgspec.to_builtins(results))))
        for text in texts:
            inventory.add_output(text)
        secrets = select_secrets(inventory.values, [*self._public_texts, *list_versions(results)])
        quoted = dict.fromkeys(each.value for text in texts for each in secrets.find(text))
        hidden = Secrets([*secrets.values, *_list_remains_in_signatures(quoted)]).hide_in(results)

        # A bug report also leaves out what is merely private.
        located = inventory.values if results.failed_checks else secrets.values
        return msgspec.structs.replace(hidden, variables=find_occurrences(self._run, located) or msgspec.UNSET)

    @contextmanager
    def hiding_errors(self) -> Iterator[None]:
        """Hide the secrets in any exception that ends the run, and note where its logs have them."""
        try:
            yield
        except BaseException as error:
            self.find().hide_in_error(error)
            if occurrences := find_occurrences(self._run, self.find().values):
                with suppress(EnvironmentFailure):  # the first error matters more
                    save(self._run / SECRET_PLACES, occurrences)
            raise

    def _gather(self) -> tuple[Inventory, Secrets]:
        count = len(get_run_state(self._system).answers)
        if self._gathered is None or self._gathered[0] != count:
            test = self._test
            inventory = gather_run_values(self._system, test.nodes, self._run, test.client or None)
            self._gathered = count, inventory, select_secrets(inventory.values, self._public_texts)
        return self._gathered[1:]


def _list_remains_in_signatures(values: Iterable[Value]) -> list[Value]:
    """Return what is left of each value in a signature, which drops the digits and symbols of a message."""
    remains = (value._replace(text=plain_words(value.text)) for value in values)
    return [value for value in remains if len(value.text) >= MIN_SECRET_LENGTH]
