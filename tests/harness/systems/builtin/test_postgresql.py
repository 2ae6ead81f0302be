"""The script that starts PostgreSQL, on a machine with several versions of it."""

from __future__ import annotations

import os
import pwd
import subprocess

import pytest

from splitbrain.harness.environments.location import NodeLocation
from splitbrain.harness.systems.builtin.postgresql import PostgreSQL


def run_start_script(tmp_path):
    """Return the words that the script prints, with programs that only print their user and their version."""
    programs = {f"{version}/bin/postgres": f"echo {version}" for version in ("9.6", "13", "15")}
    programs |= {"16/bin/psql": "", "data/PG_VERSION": "", "unshare": 'echo "${3#*=}"; shift 3; exec "$@"'}
    for name, script in programs.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    node = NodeLocation("n1", "127.0.0.1", 7000, str(tmp_path))
    start = PostgreSQL().files(node, [node])["start.sh"].replace("/usr/lib/postgresql", str(tmp_path))
    variables = {"PATH": f"{tmp_path}:{os.defpath}"}
    return subprocess.check_output(["sh", "-c", start], cwd=tmp_path, env=variables, timeout=60).split()


def test_the_newest_server_runs_as_a_user_who_exists(tmp_path):
    *_, user, version = run_start_script(tmp_path)
    assert version == b"15"
    assert pwd.getpwuid(int(user)).pw_name in ("postgres", "nobody")


@pytest.mark.parametrize(("content", "is_kept"), [("", False), ("123\n", True)])
def test_only_a_lock_file_that_lost_its_content_is_removed(tmp_path, content, is_kept):
    lock_file = tmp_path / "data" / "postmaster.pid"
    lock_file.parent.mkdir()
    lock_file.write_text(content)
    run_start_script(tmp_path)
    assert lock_file.exists() == is_kept
