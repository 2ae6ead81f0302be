"""`splitbrain try` points out attributes of an adapter that are probably misspelled, and so have no effect."""

from splitbrain import System
from splitbrain.harness.commands.try_system import _find_misspelled_names
from splitbrain.harness.systems import SYSTEMS


def test_names_that_resemble_an_unset_attribute_are_found():
    names = {"fatal_log_pattern": ["panic"], "fault": [], "operation_timeout": 5, "binary": "kv"}
    assert _find_misspelled_names(type("Kv", (System,), names)) == {
        "fatal_log_pattern": "fatal_log_patterns",
        "fault": "faults",
        "operation_timeout": "operation_timeout_s",
    }


def test_the_built_in_adapters_have_none():
    assert [_find_misspelled_names(system) for system in SYSTEMS.values()] == [{}] * len(SYSTEMS)


def test_version_is_not_taken_for_a_misspelling_of_versions():
    assert _find_misspelled_names(type("Kv", (System,), {"version": "1.2"})) == {}
