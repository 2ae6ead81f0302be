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
from support.machines.leftovers import on_engine

if TYPE_CHECKING:
    from docker import DockerClient

SCRIPT = ROOT / "scripts" / "system-packages"
ALLOW_SERVICES = "printf '#!/bin/sh\\nexit 0\\n' >/usr/sbin/policy-rc.d && chmod 755 /usr/sbin/policy-rc.d"
NO_SERVERS = "chromium debootstrap ip iptables gcc aarch64-linux-gnu-gcc go javac cargo"
HAVE_THE_REST = f"for name in {NO_SERVERS}; do ln -s /bin/true /usr/local/bin/$name; done"
"""A browser and the compilers take minutes to install."""
HAVE_ZOOKEEPER = "mkdir -p /usr/share/java && touch /usr/share/java/zookeeper.jar"
"""Debian's package has no service, and depends on a Java runtime with all its desktop libraries."""
SKIP_SYNCS_AND_DOCS = (
    "printf '%s\\n' force-unsafe-io 'path-exclude=/usr/share/doc/*' 'path-exclude=/usr/share/locale/*'"
    " >/etc/dpkg/dpkg.cfg.d/test"
)
"""By default dpkg syncs every file, which is slow while other tests use the same disk."""
PREPARE = f"{ALLOW_SERVICES}; {HAVE_THE_REST}; {HAVE_ZOOKEEPER}; {SKIP_SYNCS_AND_DOCS}"
TIMEOUT_S = 1200
START = "service ssh start; cat /proc/[0-9]*/comm"
ENABLED = "cd /etc/rc3.d; echo enabled: $(ls | grep -E '^S.*(etcd|redis|postgres|mariadb|rsync|rabbitmq)')"


@pytest.mark.docker
@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.waits
@pytest.mark.timeout(TIMEOUT_S)
def test_servers_that_tests_need_never_start_by_themselves() -> None:
    """Even if the machine's policy lets packages start their services, or if it is told to start that of ssh."""
    image = asyncio.run(ensure_base_image(DockerEngine(), print, None))

    def install(client: DockerClient) -> tuple[int, str]:
        container = client.containers.run(image, ["sleep", str(TIMEOUT_S)], detach=True, init=True)
        try:
            packed = io.BytesIO()
            with tarfile.open(fileobj=packed, mode="w") as tar:
                tar.add(SCRIPT, arcname=SCRIPT.name)
            container.put_archive("/", packed.getvalue())
            code, output = container.exec_run(["sh", "-ec", f"{PREPARE}; /{SCRIPT.name} test; {START}; {ENABLED}"])
            return code, output.decode()
        finally:
            container.remove(force=True)

    code, output = on_engine(install)
    assert code == 0, output
    assert "installing:" in output
    assert "openssh-server" in output
    servers = {"sshd", "etcd", "redis-server", "postgres", "nats-server", "mariadbd", "rsync", "beam.smp", "epmd"}
    assert not servers & set(output.splitlines())
    assert output.endswith("enabled:\n")
