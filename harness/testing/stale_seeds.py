"""The part of pytest's summary that lists the tests whose pinned seeds may no longer find their bugs.

Such a test can pass although its bug is still there. A warning would make it fail under `-W error`, and pytest hides
the output of a test that passes, so the plugin collects one line for each test.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from splitbrain.harness.definition.options import to_arguments
from splitbrain.harness.definition.revisions import CURRENT
from splitbrain.harness.definition.test import Test
from splitbrain.harness.safety.hiding import find_given_secrets

EXPLANATION = (
    f"These tests pin seeds without revision={CURRENT}, so they can pass although their bugs are still there.",
    f"Find a failing seed again on a build that has the bug, and pin that seed with revision={CURRENT}.",
    f"If a seed still shows its bug, or was not chosen for a bug, just set revision={CURRENT}.",
)

_SEEDS_TO_TRY = "1..100"

calls: dict[tuple[str, int], Test] = {}
"""The file and line of each call of `simulate` with a stale seed, and its test, until the pytest plugin takes them."""


def format_pytest_search(test_id: str, options: Sequence[str]) -> str:
    """Return the command that runs a marked test with other seeds until it fails, with these options of pytest."""
    return shlex.join(["pytest", test_id, *options, "--splitbrain-seeds", _SEEDS_TO_TRY, "--exitfirst"])


def format_simulate_search(test: Test) -> str:
    """Return how to try other seeds for a call of `simulate`, which the options of pytest do not reach."""
    if test.is_scripted:
        return f"call simulate() with the seeds {_SEEDS_TO_TRY} until the test fails"
    command = ["splitbrain", "campaign", *to_arguments(test.options()), "--seeds", _SEEDS_TO_TRY]
    return find_given_secrets(test.client, test.tuning).hide(shlex.join(command))
