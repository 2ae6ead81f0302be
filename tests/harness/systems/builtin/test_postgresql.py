"""The script that starts PostgreSQL, on a machine with several versions of it."""

from __future__ import annotations

import os
import pwd
import subprocess

import pytest

from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.builtin.postgresql import PostgreSQL


def run_start_script(tmp_path, first=None):
    """Return the words that the script prints, with programs that only print their user, version and arguments.

    The server of the version `first` is linked to from PATH.
    """
    server = 'echo "postgres (PostgreSQL) {} (Debian 1.2)" "$@"'
    programs = {f"{version}/bin/postgres": server.format(version) for version in ("9.6", "12.3", "13", "15")}
    programs |= {"16/bin/psql": "", "data/PG_VERSION": "", "unshare": 'echo "${3#*=}"; shift 3; exec "$@"'}
    for name, script in programs.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    if first:
        (tmp_path / "postgres").symlink_to(tmp_path / first / "bin/postgres")
    node = NodeLocation("n1", "127.0.0.1", 7000, str(tmp_path))
    start = PostgreSQL().files(node, [node])["start.sh"].replace("/usr/lib/postgresql", str(tmp_path))
    variables = {"PATH": f"{tmp_path}:{os.defpath}"}
    return subprocess.check_output(["sh", "-c", start], cwd=tmp_path, env=variables, timeout=60, text=True).split()


@pytest.mark.parametrize(
    ("first", "version", "setting"),
    [(None, "15", "wal_keep_size=1GB"), ("13", "13", "wal_keep_size=1GB"), ("12.3", "12.3", "wal_keep_segments=64")],
)
def test_the_server_on_path_or_else_the_newest_runs_as_a_user_who_exists(tmp_path, first, version, setting):
    words = run_start_script(tmp_path, first)
    name = words.index("postgres")
    assert (words[name + 2], words[-1]) == (version, setting)
    assert pwd.getpwuid(int(words[name - 1])).pw_name in ("postgres", "nobody")


def test_a_server_that_is_too_old_is_not_started(tmp_path):
    with pytest.raises(subprocess.CalledProcessError) as failure:
        run_start_script(tmp_path, "9.6")
    assert str(tmp_path / "postgres") in failure.value.output


@pytest.mark.parametrize(("content", "is_kept"), [("", False), ("\0\0\0", False), ("123\n", True)])
def test_only_a_lock_file_that_lost_its_content_is_removed(tmp_path, content, is_kept):
    lock_file = tmp_path / "data" / "postmaster.pid"
    lock_file.parent.mkdir()
    lock_file.write_text(content)
    run_start_script(tmp_path)
    assert lock_file.exists() == is_kept
