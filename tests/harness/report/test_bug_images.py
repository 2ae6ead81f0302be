"""Which image `reproduce.sh` pulls and accepts. A script stands in for Docker and its registry."""

import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.environments.docker.local_image import pin_name
from splitbrain.harness.report.bug import support
from splitbrain.harness.report.bug.images import describe_image

RECORDED, OTHER, DIGEST = (f"sha256:{digit * 64}" for digit in "123")
DOCKER = """#!/bin/sh
for name; do :; done
case $1 in
image) cat "engine/$name" ;;
pull) cp "registry/$name" engine ;;
esac
"""


@pytest.mark.parametrize(
    ("source", "engine", "registry", "started"),
    [
        ("kv:1", {RECORDED: RECORDED, "kv:1": OTHER}, {}, RECORDED),
        ("kv:1", {}, {"kv:1": RECORDED}, RECORDED),
        ("kv:1", {}, {"kv:1": OTHER}, None),
        ("kv:1", {"kv:1": OTHER}, {"kv:1": RECORDED}, None),  # a pull would move the reader's own tag
        (f"kv@{DIGEST}", {}, {f"kv@{DIGEST}": DIGEST}, DIGEST),  # the id in containerd's store
        (f"kv@{DIGEST}", {"kv:1": OTHER}, {}, None),
    ],
)
def test_only_the_recorded_content_is_started(tmp_path, source, engine, registry, started):
    for place, images in (("engine", engine), ("registry", registry), (".state", {})):
        (tmp_path / place).mkdir()
        for name, image in images.items():
            (tmp_path / place / name).write_text(image)
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    script = f'set -e; . "$0/cluster.sh"; . "$0/containers.sh"; choose_image IMAGE {RECORDED} "$1"; printenv IMAGE'
    variables = {"PATH": f"{tmp_path}:/usr/bin:/bin", "REPORT": str(tmp_path)}
    command = ["sh", "-c", script, Path(support.__file__).parent, source]
    done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=60)
    assert done.returncode == (0 if started else 2), done.stdout + done.stderr
    assert (started or RECORDED) in done.stdout


@pytest.mark.parametrize("stored", ["", "kv:1", "--privileged", f"evil.invalid/kv@{DIGEST}", f"{RECORDED}\n"])
def test_a_stored_run_can_name_nothing_but_an_id(stored):
    assert describe_image(stored, "kv:1") == describe_image(None, "kv:1")


@pytest.mark.parametrize(
    ("name", "pinned"),
    [
        ("docker.io/library/kv:1", f"kv@{DIGEST}"),
        ("host:5000/kv", f"host:5000/kv@{OTHER}"),
        ("other/kv:1", "other/kv:1"),
    ],
)
def test_a_name_is_pinned_only_to_a_digest_of_its_own_repository(name, pinned):
    assert pin_name(name, {"RepoDigests": [f"host:5000/kv@{OTHER}", f"kv@{DIGEST}"]}) == pinned
