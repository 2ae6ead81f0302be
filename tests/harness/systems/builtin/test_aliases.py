"""An adapter that extends a built-in one can still import it from its path in 0.2.0."""

from importlib import import_module

import pytest

from splitbrain.harness.systems import SYSTEMS


@pytest.mark.parametrize("name", ["raft", "etcd", "redis", "postgresql", "zookeeper", "nats"])
def test_the_old_path_gives_the_same_class_and_a_warning(name):
    with pytest.warns(DeprecationWarning, match=f"builtin.{name}"):
        module = import_module(f"splitbrain.harness.systems.{name}")
    assert SYSTEMS.find(name) in vars(module).values()


@pytest.mark.parametrize(
    ("path", "name"), [("escape", "short"), ("seeds", "create_random"), ("timeouts", "choose_socket_timeout_s")]
)
def test_a_copy_of_an_adapter_still_finds_what_it_imports(path, name):
    with pytest.warns(DeprecationWarning, match=path):
        module = import_module(f"splitbrain.harness.{path}")
    assert callable(getattr(module, name))
