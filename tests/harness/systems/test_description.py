"""Questions to an adapter about an imaginary cluster."""

import subprocess
import sys

import pytest

from splitbrain import System
from splitbrain.harness.errors import UsageError
from splitbrain.harness.systems.description import describe_nodes


class Store(System):
    port = 4000

    def files(self, node, nodes):
        return {"peers": " ".join(f"{peer.address}:{peer.port}" for peer in nodes)}

    def variables(self, node, nodes):
        return {"ID": int(node.name[1:]), "URL": f"secret@{node.address}"}

    def setup_commands(self, node, nodes):
        return [["format", node.data]]

    def command(self, node, nodes):
        return [node.python, "old.py"]

    def upgrade_command(self, node, nodes):
        return [node.python, "new.py"]


@pytest.mark.parametrize(
    ("addresses", "peers"),
    [
        ("reserved", "192.0.2.1:4000 192.0.2.2:4000"),
        ("loopback", "127.0.0.1:4000 127.0.0.2:4010"),
    ],
)
def test_every_node_knows_the_whole_cluster(tmp_path, addresses, peers):
    nodes = describe_nodes(Store(), ["n1", "n2"], tmp_path, addresses)
    assert [node.read_files() for node in nodes] == [{"peers": peers}] * 2


def test_commands_use_the_given_places_and_nothing_is_created(tmp_path):
    _, node = describe_nodes(Store(), ["n1", "n2"], tmp_path, python="pypy")
    assert node.read_setup_commands() == [["format", f"{tmp_path}/n2/data"]]
    assert node.read_start_commands() == {"": ["pypy", "old.py"]}
    assert node.read_upgraded_commands() == {"": ["pypy", "new.py"]}
    assert list(tmp_path.iterdir()) == []


def test_a_failing_method_is_named_and_does_not_affect_the_others(tmp_path):
    (node,) = describe_nodes(Store(), ["unnumbered"], tmp_path)
    with pytest.raises(UsageError, match="`variables` raised ValueError"):
        node.read_variables()
    assert node.read_files()


@pytest.mark.integration
@pytest.mark.parametrize(("include_writable", "expected"), [(False, ["r"]), (True, ["r", "r+"])])
def test_only_files_that_are_opened_for_reading_are_recorded(tmp_path, include_writable, expected):
    modes = ["r", "r+", "w", "a"]
    for mode in modes:
        (tmp_path / mode).touch()
    program = f"""
from splitbrain.harness.systems.description import record_opened_files
opened = record_opened_files(include_writable={include_writable})
for mode in {modes}:
    open(mode, mode).close()
print(*opened)
"""
    output = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True, timeout=60)
    assert output.split() == expected
