"""The script that starts PostgreSQL, on a machine with several versions of it."""

from __future__ import annotations

import os
import pwd
import subprocess

from splitbrain.harness.environments.node_location import NodeLocation
from splitbrain.harness.systems.postgresql import PostgreSQL


def test_the_newest_server_runs_as_a_user_who_exists(tmp_path):
    programs = {f"{version}/bin/postgres": f"echo {version}" for version in ("9.6", "13", "15")}
    programs |= {"16/bin/psql": "", "data/PG_VERSION": "", "unshare": 'echo "${3#*=}"; shift 3; exec "$@"'}
    for name, script in programs.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    node = NodeLocation("n1", "127.0.0.1", 7000, str(tmp_path))
    start = PostgreSQL().files(node, [node])["start.sh"].replace("/usr/lib/postgresql", str(tmp_path))
    variables = {"PATH": f"{tmp_path}:{os.defpath}"}
    *_, user, version = subprocess.check_output(["sh", "-c", start], cwd=tmp_path, env=variables, timeout=60).split()
    assert version == b"15"
    assert pwd.getpwuid(int(user)).pw_name in ("postgres", "nobody")
