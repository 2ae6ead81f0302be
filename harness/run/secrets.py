"""Hide secrets in everything that leaves a run: its results, its notices, its exceptions and its sweep.

This module reaches every string of the results, so a new field needs no care. Rows, signatures and the reports of
campaigns are all made from the results, so they have no secrets either. The raw files of the run stay as they are. The
run only notes where they have secrets, so that the secrets can be hidden when the files are quoted later.

A test's options and the names of points have no secrets to begin with; see `definition.secret_options` and
`point_names`. Two kinds of new code have to hide secrets themselves:

- Code that shows a part of a run's raw files uses `stored_runs.lines.read_lines` for a log, and
  `stored_runs.secrets.read_secrets` for anything else.
- Code that shows stored options uses `str(cell)` or `hide_option`, because release 0.3.0 has stored their secrets.

Hide the secrets in a text before you wrap it, draw it or put it into markup, since a secret that is split or escaped
may not be recognized. Add each new input or output to tests/harness/run/test_secrets.py, which plants a secret in every
input and searches every output.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

import msgspec

from splitbrain.harness.checks.judge import Judgement
from splitbrain.harness.checks.results import Results
from splitbrain.harness.definition.options import to_arguments
from splitbrain.harness.definition.test import Test
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.failures.signature import plain_words
from splitbrain.harness.run.point_names import NamesWithoutSecrets
from splitbrain.harness.safety.hiding import Secrets, find_option_secrets, list_strings, select_secrets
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

T = TypeVar("T")


class RunSecrets:
    """The secrets of a run in the directory `run`. They grow as the adapter describes its nodes."""

    def __init__(self, test: Test, system: System, run: Path) -> None:
        self._test = test
        self._system = system
        self._run = run
        options = {name: value for name, value in test.options().items() if name not in FREE_TEXT_OPTIONS}
        self._public_texts = ["--seed", "--revision", *to_arguments(options), str(run.absolute())]
        self._gathered: tuple[int, Inventory, Secrets] | None = None
        self.point_names = NamesWithoutSecrets(self.find)

    def find(self) -> Secrets:
        """Return the secrets that are known by now."""
        return self._gather()[1]

    def has_any_from_adapter(self) -> bool:
        """Return whether some secret cannot be learnt from the shell and the test's options."""
        given = find_option_secrets(self._test.client or None, self._test.tuning)
        return not {value.text for value in self.find().values} <= {value.text for value in given.values}

    def hide_in_notices(self, say: Say) -> Say:
        return lambda notice: say(self.find().hide(notice))

    def hide_in_text(self, text: str) -> str:
        """Return a text from a node's log without secrets, including those that only the text itself reveals."""
        return self._hide_in([text], self._public_texts)[0][0]

    def hide_in_checks(self, cluster: Judgement) -> Judgement:
        """Return the judgement without secrets in the results of its checks."""
        checks, _ = self._hide_in(cluster.checks, self._public_texts)
        return msgspec.structs.replace(cluster, checks=checks)

    def hide_in_checkpoint(self, results: Results) -> Results:
        """Return the provisional results of a run that has not ended, without secrets."""
        return self._hide_in(results, [*self._public_texts, *list_versions(results)])[0]

    def hide_in_results(self, results: Results) -> Results:
        """Return the results without secrets, and with the places at which the run's files have them."""
        hidden, secrets = self._hide_in(results, [*self._public_texts, *list_versions(results)])
        inventory, _ = self._gather()
        # A bug report also leaves out what is merely private.
        located = inventory.values if results.failed_checks else secrets.values
        return msgspec.structs.replace(hidden, variables=find_occurrences(self._run, located) or msgspec.UNSET)

    def _hide_in(self, record: T, public_texts: Iterable[str]) -> tuple[T, Secrets]:
        """Return the record without secrets, and the secrets, including those that only the record itself reveals."""
        inventory, _ = self._gather()
        texts = list(dict.fromkeys(list_strings(msgspec.to_builtins(record))))
        for text in texts:
            inventory.add_output(text)
        secrets = select_secrets(inventory.values, public_texts)
        quoted = dict.fromkeys(each.value for text in texts for each in secrets.find(text))
        return Secrets([*secrets.values, *_list_remains_in_signatures(quoted)]).hide_in(record), secrets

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
