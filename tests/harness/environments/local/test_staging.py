"""A store that cannot hold sockets, as in a directory that Docker Desktop shares."""

import os

import pytest

from splitbrain.harness.environments.local import staging


def test_an_ordinary_directory_holds_sockets(tmp_path):
    assert (staging.can_hold_sockets(tmp_path), os.listdir(tmp_path)) == (True, [])


@pytest.mark.local
def test_a_staged_directory_keeps_its_path_and_gets_its_files_back(tmp_path):
    node = tmp_path / "n1"
    node.mkdir()
    for name in ("kept", "deleted"):
        (node / name).write_text(name)
    original = node.stat().st_ino

    staged = staging.StagedDirectories([node], "splitbrain-local-")
    assert node.stat().st_ino != original
    (node / "deleted").unlink()
    (node / "new").write_text("new")
    os.mkfifo(node / "pipe")
    staged.restore()
    assert {path.name: path.read_text() for path in node.iterdir()} == {"kept": "kept", "new": "new"}
