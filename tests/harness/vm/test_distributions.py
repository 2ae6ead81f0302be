"""The packages of other distributions than Debian, imitated by small ones with the same layout."""

import hashlib
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.checkers.distribution import advise_installation
from splitbrain.harness.errors import UsageError
from splitbrain.harness.vm import tools
from splitbrain.harness.vm.contents import Contents
from splitbrain.harness.vm.modules import read_modules

VERSION = "6.8.0-1-generic"
MODULES = f"lib/modules/{VERSION}"


def write_files(root, files):
    for name, content in files.items():
        (root / name).parent.mkdir(0o755, parents=True, exist_ok=True)
        (root / name).write_bytes(content)
        (root / name).chmod(0o755)


def publish(repository, name, files, depends=()):
    """Add a package to a repository of apt."""
    control = f"Package: {name}\nVersion: 1\nArchitecture: all\n"
    if depends:
        control += f"Depends: {', '.join(depends)}\n"
    write_files(repository / name, {**files, "DEBIAN/control": control.encode()})
    subprocess.run(["dpkg-deb", "--build", "-Znone", repository / name], check=True, capture_output=True, timeout=60)
    package = (repository / f"{name}.deb").read_bytes()
    with (repository / "Packages").open("a") as index:
        digest = hashlib.sha256(package).hexdigest()
        index.write(f"{control}Filename: ./{name}.deb\nSize: {len(package)}\nSHA256: {digest}\n\n")


def compress(code):
    return subprocess.check_output(["zstd"], input=code, timeout=60)


@pytest.fixture
def _ubuntu(tmp_path, monkeypatch):
    """Make this a machine without QEMU and zstd, whose apt has a kernel that is split as in Ubuntu 24.04."""
    if not (shutil.which("apt-get") and shutil.which("zstd")) or platform.machine() != "x86_64":
        pytest.skip("needs apt and zstd on x86-64")
    repository = tmp_path / "repository"
    parts = {
        f"linux-image-{VERSION}": {f"boot/vmlinuz-{VERSION}": b"kernel"},
        f"linux-modules-{VERSION}": {f"{MODULES}/libcrc32c.ko.zst": compress(b"crc")},
        f"linux-modules-extra-{VERSION}": {f"{MODULES}/erofs.ko.zst": compress(b"depends=libcrc32c")},
        "linux-firmware": {"lib/firmware/large": b""},
    }
    for name, files in parts.items():
        publish(repository, name, files)
    publish(repository, "linux-image-generic", {}, parts)
    publish(repository, "zstd", {"usr/bin/zstd": Path(shutil.which("zstd")).read_bytes()})
    for program, package in tools.PACKAGES.items():
        publish(repository, package, {f"usr/bin/{program}": b"#!/bin/sh\n"})

    (tmp_path / "sources.list").write_text(f"deb [trusted=yes] copy:{repository} ./\n")
    (tmp_path / "apt.conf").write_text(f'Dir::Etc "{tmp_path}"; APT::Sandbox::User "root";')
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.delenv(tools.KERNEL_VARIABLE, raising=False)
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: {"ID": "ubuntu", "ID_LIKE": "debian"})
    monkeypatch.setattr(tools, "_COPIED_PROGRAMS", {})
    unpacked = tmp_path / "splitbrain/vm/tools/usr/bin"
    monkeypatch.setattr(tools, "find_program", lambda name: shutil.which(name, path=unpacked))


@pytest.mark.integration
@pytest.mark.usefixtures("_ubuntu")
def test_the_packages_of_ubuntu_are_downloaded_and_repaired():
    kernel = tools.ensure_tools(print)
    assert not (kernel.parents[1] / "lib/firmware").exists()

    shutil.rmtree(tools.find_modules(kernel))
    os.chmod(tools.find_program("zstd"), 0o644)
    assert tools.ensure_tools(print) == kernel
    assert list(read_modules(kernel).items()) == [("libcrc32c", b"crc"), ("erofs", b"depends=libcrc32c")]


def test_a_kernel_that_cannot_mount_the_image_is_refused(tmp_path):
    write_files(tmp_path / MODULES, {"modules.builtin": b"kernel/nfit.ko\nkernel/nd-pmem.ko\n", "overlay.ko": b""})
    with pytest.raises(UsageError, match="lacks erofs;"):
        read_modules(tmp_path / f"boot/vmlinuz-{VERSION}")


def test_without_dpkg_the_guest_gets_the_files_of_rpm_packages(tmp_path, monkeypatch):
    rpm = f'#!/bin/sh\n[ "$3" = sed ] && echo {tmp_path}/sed; echo "package kv is not installed"; exit 1'
    write_files(tmp_path, {"rpm": rpm.encode(), "ldd": b"#!/bin/sh\n", "sed": b""})
    monkeypatch.setenv("PATH", str(tmp_path))
    contents = Contents()
    contents.complete(["sed", "kv"])
    assert str(tmp_path / "sed") in contents.paths


@pytest.mark.parametrize(
    ("release", "advice"),
    [
        ({"ID": "linuxmint", "ID_LIKE": "ubuntu debian"}, "apt-get install gcc python3-dev"),
        ({"ID": "rocky", "ID_LIKE": "rhel centos fedora"}, "dnf install gcc python3-devel"),
        ({"ID": "arch"}, "pacman -S gcc python"),
    ],
)
def test_advice_has_the_command_and_the_names_of_the_distribution(monkeypatch, release, advice):
    monkeypatch.setattr(platform, "freedesktop_os_release", lambda: release)
    assert advise_installation("gcc", "python3-dev") == advice


@pytest.mark.integration
@pytest.mark.parametrize("name", ["fedora", "nixos"])
def test_doctor_advises_apt_only_where_it_exists(name):
    script = (
        f"import platform; platform.freedesktop_os_release = lambda: {{'ID': '{name}'}}; "
        "from splitbrain.harness.commands.doctor import CHECKS; print([check.remedy for check in CHECKS])"
    )
    remedies = subprocess.check_output([sys.executable, "-c", script], text=True, timeout=60)
    assert "libfaketime" in remedies
    assert "apt-get" not in remedies
