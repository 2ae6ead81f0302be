"""etcd gets the flags of its settings in whichever spelling its version has."""

import subprocess

import pytest

from splitbrain import NodeLocation
from splitbrain.harness.systems.builtin.etcd import Etcd

NEW, OLD = "--snapshot-catchup-entries", "--experimental-snapshot-catchup-entries"


def list_given_flags(directory, unknown, **tuning):
    """Start a stand-in for etcd that refuses the flags matching `unknown`, and return its arguments."""
    refused = "|".join(f"{flag}=*" for flag in (*unknown, "--max-snapshots"))
    (directory / "etcd").write_text(f'#!/bin/sh\nfor word; do case $word in {refused}) exit 2;; esac; done; echo "$@"')
    (directory / "etcd").chmod(0o755)
    node = NodeLocation("n1", "192.0.2.1", 2379, str(directory))
    command = Etcd(tuning=tuning).command(node, [node])
    return subprocess.check_output(command, env={"PATH": f"{directory}:/usr/bin:/bin"}, text=True).split()


@pytest.mark.parametrize(("unknown", "given"), [([NEW, OLD], []), ([NEW], [OLD]), ([], [NEW]), ([OLD], [NEW])])
def test_each_version_gets_only_a_flag_that_it_knows(tmp_path, unknown, given):
    words = list_given_flags(tmp_path, unknown, snapshots="frequent")
    assert [word.partition("=")[0] for word in words if "catchup" in word] == given
    assert "--snapshot-count=50" in words


@pytest.mark.parametrize(
    ("unknown", "prefix"), [(["--compaction-*", "--watch-*"], "--experimental-"), (["--experimental-*"], "--")]
)
def test_batches_and_progress_are_set_before_and_after_their_flags_were_renamed(tmp_path, unknown, prefix):
    words = list_given_flags(tmp_path, unknown, batches="tiny", progress="periodic")
    assert words[:2] == ["--name", "n1"]
    assert {f"{prefix}compaction-batch-limit=1", f"{prefix}watch-progress-notify-interval=100ms"} <= set(words)


def test_a_setting_that_etcd_lacks_is_not_ignored(tmp_path):
    with pytest.raises(subprocess.CalledProcessError):
        list_given_flags(tmp_path, ["*-notify-interval"], progress="periodic")
