"""The adapter for an image that has only this machine's etcd and its libraries: no shell, no Python, and not root."""

from __future__ import annotations

import io
import re
import shutil
import subprocess
import tarfile

from splitbrain.harness.systems.builtin.etcd import Etcd

IMAGE = "splitbrain-benchmark-etcd"
NOBODY = 65534
TIMEOUT_S = 120


class EtcdImage(Etcd):
    """etcd in the image that `build_image` makes."""

    image = IMAGE
    packages = ()


def build_image() -> None:
    """Make the image, without a registry. Raises `OSError` or `subprocess.SubprocessError`."""
    program = shutil.which("etcd")
    if program is None:
        raise FileNotFoundError("etcd is not installed")
    # ldd fails for a static program, which needs no libraries.
    libraries = subprocess.run(["ldd", program], capture_output=True, text=True, timeout=TIMEOUT_S, check=False).stdout
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w", dereference=True) as archive:
        archive.add(program, "usr/bin/etcd")
        for library in re.findall(r"/\S+", libraries):
            archive.add(library)
    command = ["docker", "import", "--change", "ENV PATH=/usr/bin", "--change", f"USER {NOBODY}", "-", IMAGE]
    subprocess.run(command, input=content.getvalue(), stdout=subprocess.DEVNULL, timeout=TIMEOUT_S, check=True)


def remove_image() -> None:
    subprocess.run(["docker", "image", "rm", IMAGE], stdout=subprocess.DEVNULL, timeout=TIMEOUT_S, check=False)
