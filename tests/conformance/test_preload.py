"""A preload on machines and containers that the harness has not created. The matrix has the other environments."""

import json

import pytest

from support import SUPPORT
from support.processes.local_commands import run_command

ADAPTER = f"{SUPPORT / 'toys' / 'failpoint_store.py'}:FailpointStore"
KEYS = 200


@pytest.mark.docker
@pytest.mark.rotated
@pytest.mark.usefixtures("own_home")
@pytest.mark.parametrize("where", ["attach", "ssh"])
def test_every_preloaded_key_is_read_after_the_faults(where, request, tmp_path):
    options = f"--preload {KEYS} --nemesis pause --interval 1 --time-limit 3 --rate 50 --seed 1 --json"
    done = run_command(tmp_path, "run", "--system", ADAPTER, *request.getfixturevalue(where), *options.split())
    assert done.returncode == 0, done.stdout + done.stderr
    results = json.loads(done.stdout)
    assert results["preloaded"] == KEYS
    assert results["audit"]["keys"] > KEYS
