"""What a process that outlives a power failure sees of the layer."""

import os

import pytest

from support.machines.disk_layer import TIMEOUT_S, mount_layer
from support.processes.waiting import eventually

pytestmark = pytest.mark.local


def test_an_open_directory_stays_live_and_an_open_file_is_reported(tmp_path):
    (tmp_path / "data/kept").mkdir(parents=True)
    (tmp_path / "data/kept/log").write_text("durable")
    with mount_layer(tmp_path / "data") as layer:
        layer.call("admit_viewers")
        layer.call("sync_all")
        directory = os.open(layer.path / "kept", os.O_RDONLY)
        (layer.path / "kept/lost").mkdir()
        with (layer.path / "kept/log").open("ab", buffering=0) as log:
            log.write(b" and lost")
            layer.cut()
            assert layer.call("has_outdated_files")
        eventually("the file is released", lambda: not layer.call("has_outdated_files"), TIMEOUT_S)

        assert os.stat("log", dir_fd=directory).st_size == len("durable")
        assert not os.access("lost", os.F_OK, dir_fd=directory)
        (layer.path / "kept/new").touch()
        assert sorted(os.listdir(directory)) == ["log", "new"]
        os.close(directory)
