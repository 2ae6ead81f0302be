"""The revision of a test that names none. `revisions` says what each revision does."""

from __future__ import annotations

from enum import Enum, auto

from splitbrain.harness.definition.revisions import FIRST, LATEST, find_first_revision
from splitbrain.harness.definition.test import Test
from splitbrain.harness.nemesis.faults.membership import MembershipFault
from splitbrain.harness.systems.support import extends_built_in, list_own_attributes
from splitbrain.harness.workloads import WORKLOADS


class SeedSource(Enum):
    """The origin of a test's seed. It tells whether someone may rely on the history that the seed used to give."""

    COMMAND = auto()
    """A command line or a plan."""
    PINNED = auto()
    """The code of a test: `seeds` in its pytest marker, or `seed` in a call of `simulate`."""
    SESSION = auto()
    """A pytest session, for a test without `seeds`."""


def select_revision(test: Test, source: SeedSource = SeedSource.COMMAND, *, client_deletes: bool = False) -> int:
    """Return the revision that the test gets if it names none. Imports the adapter.

    `client_deletes` says that a run has shown that the client can delete, which only an open client can tell.
    """
    if source is SeedSource.SESSION and test.simulates_programs:
        return LATEST

    if _keeps_first_history(test):
        changes_members = any(spec.name == MembershipFault.name for spec in test.as_requested.nemesis)
        if test.explore or (changes_members and not test.simulates_raft):
            return find_first_revision(lambda behaviour: behaviour.waits_for_update and behaviour.members_linger)
        return FIRST

    if source is not SeedSource.PINNED or test.environment != "sim":
        return LATEST

    if _declares_recovery_rules(test):
        return find_first_revision(lambda behaviour: behaviour.has_obligations)
    if test.closing_faults:
        return find_first_revision(lambda behaviour: behaviour.reads_every_copy)

    # Earlier releases exported tests with only a seed, which finds its bug only in the same main phase.
    if _postdates_bare_seeds(test, client_deletes):
        return find_first_revision(lambda behaviour: behaviour.varies_data)
    return find_first_revision(lambda behaviour: behaviour.audit == "at the end")


def _keeps_first_history(test: Test) -> bool:
    """Return whether known bugs are pinned to the seeds of such tests, which therefore keep their first definition."""
    if test.preload or test.closing_faults:
        return False
    if test.operations is not None:
        return True
    has_built_in_nodes = test.environment == "sim" and not test.simulates_programs
    return has_built_in_nodes and not test.explore and not _declares_recovery_rules(test)


def _declares_recovery_rules(test: Test) -> bool:
    """Return whether the user's adapter sets an attribute that only an audit with obligations respects."""
    system = test.system_class
    own = list_own_attributes(system)
    return any(name in own and getattr(system, name) for name in ("max_keys", "may_rejoin_as_standby"))


def _postdates_bare_seeds(test: Test, client_deletes: bool) -> bool:
    """Return whether the test uses a feature that is newer than every test that was exported without a revision."""
    system = test.system_class
    is_always_eventual = WORKLOADS.find(test.workload).consistency is not None
    declares_sizes = "max_value_bytes" in list_own_attributes(system) and system.max_value_bytes is not None
    varies_sizes = declares_sizes and test.simulates_programs
    # The built-in clients learned to delete after seeds had been exported with them.
    has_own_deletes = client_deletes and not extends_built_in(system)
    return bool(test.preload) or is_always_eventual or varies_sizes or has_own_deletes
