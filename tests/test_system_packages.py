"""What scripts/system-packages does to a machine, shown in a container."""

from __future__ import annotations

import asyncio
import io
import tarfile
from typing import TYPE_CHECKING

import pytest

from splitbrain.harness.environments.docker.base_image import ensure_base_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from support import ROOT
from support.leftovers import on_engine

if TYPE_CHECKING:
    from docker import DockerClient

SCRIPT = ROOT / "scripts" / "system-packages"
ALLOW_SERVICES = "printf '#!/bin/sh\\nexit 0\\n' >/usr/sbin/policy-rc.d && chmod 755 /usr/sbin/policy-rc.d"
NO_SERVERS = "chromium debootstrap ip iptables gcc aarch64-linux-gnu-gcc"
HAVE_THE_REST = f"for name in {NO_SERVERS}; do ln -s /bin/true /usr/local/bin/$name; done"
"""A browser and the compilers take minutes to install."""
START = "service ssh start; cat /proc/[0-9]*/comm"
ENABLED = "cd /etc/rc3.d; echo enabled: $(ls | grep -E '^S.*(etcd|redis|postgres|mariadb|rsync)')"


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.waits
def test_servers_that_tests_need_never_start_by_themselves() -> None:
    """Even if the machine's policy lets packages start their services, or if it is told to start that of ssh."""
    image = asyncio.run(ensure_base_image(DockerEngine(), print, None))

    def install(client: DockerClient) -> tuple[int, str]:
        container = client.containers.run(image, ["sleep", "600"], detach=True, init=True)
        try:
            packed = io.BytesIO()
            with tarfile.open(fileobj=packed, mode="w") as tar:
                tar.add(SCRIPT, arcname=SCRIPT.name)
            container.put_archive("/", packed.getvalue())
            code, output = container.exec_run(
                ["sh", "-ec", f"{ALLOW_SERVICES}; {HAVE_THE_REST}; /{SCRIPT.name} test; {START}; {ENABLED}"]
            )
            return code, output.decode()
        finally:
            container.remove(force=True)

    code, output = on_engine(install)
    assert code == 0, output
    assert "installing:" in output
    assert "openssh-server" in output
    servers = {"sshd", "etcd", "redis-server", "postgres", "nats-server", "java", "mariadbd", "rsync"}
    assert not servers & set(output.splitlines())
    assert output.endswith("enabled:\n")
