"""With frequent snapshots, etcd gets the flag that shortens its log, in whichever spelling its version has."""

import subprocess

import pytest

from splitbrain import NodeLocation
from splitbrain.harness.systems.builtin.etcd import Etcd

NEW, OLD = "--snapshot-catchup-entries", "--experimental-snapshot-catchup-entries"


@pytest.mark.parametrize(("unknown", "given"), [([NEW, OLD], []), ([NEW], [OLD]), ([], [NEW]), ([OLD], [NEW])])
def test_each_version_gets_only_a_flag_that_it_knows(tmp_path, unknown, given):
    refused = "|".join(f"{flag}=*" for flag in (*unknown, "--max-snapshots"))
    (tmp_path / "etcd").write_text(f'#!/bin/sh\nfor word; do case $word in {refused}) exit 2;; esac; done; echo "$@"')
    (tmp_path / "etcd").chmod(0o755)
    node = NodeLocation("n1", "192.0.2.1", 2379, str(tmp_path))
    command = Etcd(tuning={"snapshots": "frequent"}).command(node, [node])
    words = subprocess.check_output(command, env={"PATH": f"{tmp_path}:/usr/bin:/bin"}, text=True).split()
    assert [word.partition("=")[0] for word in words if "catchup" in word] == given
    assert "--snapshot-count=50" in words
