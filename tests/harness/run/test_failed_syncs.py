"""Whole runs in which a program carries on after a failed sync, and reports what it finds after its restart."""

import inspect
import json
import re

import pytest

from support.plugins.layers import require_layers
from support.processes.local_commands import run_test
from support.toys import logged_register

pytestmark = pytest.mark.slow

OVERWRITER = """
import itertools, os, threading, time
from pathlib import Path

SIZE = 64 * 4096

def overwrite_until_a_sync_fails():
    file = os.open("data/pages", os.O_RDWR | os.O_CREAT)
    for number in itertools.count(1):
        data = b"%08d" % number * (SIZE // 8)
        os.pwrite(file, data, 0)
        try:
            os.fsync(file)
        except OSError:
            break
        time.sleep(0.05)
    {reaction}
    os.fsync(file)
    while True:  # the scenario may not be reading the log yet
        print("retried", number, flush=True)
        time.sleep(0.1)

if os.path.exists("data/pages"):
    pages = Path("data/pages").read_bytes()
    for offset in range(0, SIZE, 4096):
        print("found", int(pages[offset : offset + 8]), flush=True)
else:
    Path("data/pages").write_bytes(b"0" * SIZE)
    os.sync()
    threading.Thread(target=overwrite_until_a_sync_fails, daemon=True).start()
"""


@pytest.mark.parametrize(
    ("kind", "reaction", "is_saved"),
    [
        ("fail-lose", "os.posix_fallocate(file, SIZE, SIZE)", False),
        ("fail", "os.sync()", False),
        ("fail-lose", "os.pwrite(file, data, 0)", True),
    ],
    ids=["fallocate", "sync-and-repair", "rewrite"],
)
@pytest.mark.rotated
def test_only_a_rewrite_saves_the_pages_of_a_failed_sync(tmp_path, kind, reaction, is_saved):
    require_layers("disk")
    server = OVERWRITER.format(reaction=reaction) + logged_register.SERVER
    (tmp_path / "adapter.py").write_text(f"{inspect.getsource(logged_register)}\nSERVER = {server!r}\n")
    steps = [
        "wait up to 30s for an update",
        f"start disk:{kind}:all:times=1",
        "wait up to 30s for previous to log /retried/",
    ]
    (tmp_path / "fail.toml").write_text(f"steps = {json.dumps(steps)}")

    # The registers never sync, so the one error goes to the pages. Their verdict does not matter here.
    run_test(tmp_path, "adapter.py", "--tuning mode=no-sync --nodes 1 --scenario fail.toml --time-limit 1 --rate 30")

    log = (tmp_path / "run" / "n1" / "node.log").read_text()
    [retried] = {int(number) for number in re.findall(r"retried (\d+)", log)}
    found = {int(number) for number in re.findall(r"found (\d+)", log)}
    assert found == {retried if is_saved else retried - 1}
