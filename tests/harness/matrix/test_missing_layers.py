"""A fault or a profile that the user names is refused on a machine that cannot have its layer."""

from __future__ import annotations

import subprocess
import sys

import pytest

from splitbrain.harness.definition import profiles
from splitbrain.harness.environments.local import namespaces
from support.defects.matrix_cells import ADAPTER_FAULTS, list_layers
from support.defects.matrix_runs import ADAPTER

REFUSED = 254

WITHOUT = {
    "disk": ["unshare", "--mount", "sh", "-c", 'mount --bind /dev/null /dev/fuse && exec "$@"', "-"],
    "clock": ["setarch", "linux32"],
}
"""For each layer, a prefix with which a command finds a machine that cannot have it."""


def run_without(layer, directory, nemesis):
    """Return the finished process of a local run that names the faults or the profile."""
    if reason := namespaces.why_unavailable():
        pytest.skip(reason)
    if subprocess.run(["env", *WITHOUT[layer], "true"], capture_output=True, check=False).returncode:
        pytest.skip(f"{WITHOUT[layer][0]} cannot take the {layer} layer away here")
    command = [*WITHOUT[layer], sys.executable, "-m", "splitbrain", "run", "--system", f"{ADAPTER}:Matrix"]
    nodes = "3" if nemesis.startswith("explore") else "1"  # one starts faster, but some profiles need a majority
    command += ["--env", "local", "--nodes", nodes, "--time-limit", "1", "--interval", "0.5", "--nemesis", nemesis]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, timeout=400, check=False)


LAYERED = [(layer, fault) for fault in ADAPTER_FAULTS for layer in list_layers(fault)]
LAYERED += [("disk", f"explore:{name}") for name in (profiles.POWER, *profiles.DISK_PROFILES)]


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(("layer", "nemesis"), LAYERED)
def test_what_was_named_and_lacks_its_layer_is_refused(tmp_path, layer, nemesis):
    done = run_without(layer, tmp_path, nemesis)
    assert done.returncode == REFUSED, done.stdout
    assert {"disk": "fuse", "clock": "x86-64"}[layer] in done.stderr.lower()  # and not for another reason
