"""Find QEMU, the guest's kernel and the programs that build an image.

On Debian and Ubuntu, missing packages are unpacked into the cache. That needs no root, and leaves /boot alone.
"""

from __future__ import annotations

import os
import platform
import re
import shutil
import subprocess
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from splitbrain.checkers.distribution import advise_installation, identify_distribution
from splitbrain.harness.agent.deadline import run_patiently
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.safety.escape import short
from splitbrain.harness.store import Say
from splitbrain.harness.vm.cache import cache_directory, ensure_cached

QEMU = "qemu-system-x86_64"
ZSTD = "zstd"
SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
KERNEL_VARIABLE = "SPLITBRAIN_VM_KERNEL"
KERNEL_HINT = f"set {KERNEL_VARIABLE} to a readable ROOT/boot/vmlinuz-VERSION that has ROOT/lib/modules/VERSION"
PACKAGES = {QEMU: "qemu-system-x86", "qemu-img": "qemu-utils", "mkfs.erofs": "erofs-utils", "busybox": "busybox-static"}
"""The programs that build and run an image, each with its Debian package."""
_COPIED_PROGRAMS = {"iptables": "iptables", "nsenter": "util-linux", "mke2fs": "e2fsprogs", "tar": "tar"}
"""The same for programs that the guest gets from this machine, which must therefore be installed."""
_KERNEL_PACKAGES = {"debian": "linux-image-cloud-amd64", "ubuntu": "linux-image-generic"}
"""Ubuntu's smaller `linux-image-virtual` comes without `linux-modules-extra`, which has erofs and persistent memory."""
_FIRMWARE_STATUS = b"Package: linux-firmware\nStatus: install ok installed\nArchitecture: all\nVersion: 99:0\n\n"
"""Tells apt to skip the firmware, a large dependency of Ubuntu's kernel for which the guest has no devices."""
_TIMEOUT_S = 900.0


def call(*command: str | Path, cwd: Path | None = None, env: Mapping[str, str] | None = None) -> bytes:
    """Return the output of a program. Raises `EnvironmentFailure`."""
    try:
        done = run_patiently(command, _TIMEOUT_S, check=True, cwd=cwd, env=env)
    except (subprocess.SubprocessError, OSError) as error:
        stderr = getattr(error, "stderr", None) or b""
        last_line = stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise EnvironmentFailure(f"{Path(command[0]).name} failed: {short(last_line or str(error), 300)}") from None
    return bytes(done.stdout)


def find_program(name: str) -> str | None:
    """Return the path of one of `PACKAGES`. An unpacked one comes first, so that an upgrade does not change replays."""
    root = cache_directory() / "tools"
    path = shutil.which(name, path=f"{root}/usr/bin:{root}/bin:{os.environ.get('PATH', '')}:{SYSTEM_PATH}")
    if name == "busybox" and path and _needs_libraries(path):
        return None  # it runs before the image with the libraries is mounted
    return path


def _needs_libraries(program: str) -> bool:
    """Return whether the program's header names the dynamic linker."""
    return b"/ld-linux" in Path(program).read_bytes()[:4096]


def command(name: str) -> list[str]:
    """Return the words that start one of `PACKAGES`."""
    root = cache_directory() / "tools"
    path = find_program(name) or name
    if not Path(path).is_relative_to(root):
        return [path]
    libraries = f"{root}/usr/lib/x86_64-linux-gnu"
    variables = [f"LD_LIBRARY_PATH={libraries}:{root}/lib/x86_64-linux-gnu", f"QEMU_MODULE_DIR={libraries}/qemu"]
    firmware = ["-L", f"{root}/usr/share/qemu", "-L", f"{root}/usr/share/seabios"] if name == QEMU else []
    return ["env", *variables, path, *firmware]


def find_kernel() -> Path | None:
    """Return the kernel that the user has named, or else the downloaded one, if any."""
    if named := os.environ.get(KERNEL_VARIABLE):
        return Path(named).resolve()
    return next(cache_directory().glob("kernel/boot/vmlinuz-*"), None)


def find_modules(kernel: Path) -> Path | None:
    """Return the directory with the modules of the kernel `ROOT/boot/vmlinuz-VERSION`, if there is one."""
    root = kernel.parent.parent
    version = kernel.name.removeprefix("vmlinuz-")
    for directory in (root / "lib/modules" / version, root / "usr/lib/modules" / version):
        if directory.is_dir():
            return directory
    return None


def read_qemu_version() -> str:
    output = call(*command(QEMU), "--version").decode()
    return output.partition("\n")[0].removeprefix("QEMU emulator version ")


def why_unavailable() -> str | None:
    """Return what is missing and cannot be downloaded, with the next step."""
    if platform.machine() != "x86_64":
        return f"the guest runs this machine's programs, which must be for x86-64 and not {platform.machine()}"

    missing = [package for name, package in _COPIED_PROGRAMS.items() if not shutil.which(name, path=SYSTEM_PATH)]
    if not can_download():
        missing += _list_missing()
    if missing:
        return f"packages are missing: {advise_installation(*missing)}"

    if can_download() and not os.environ.get(KERNEL_VARIABLE):
        return None
    kernel = find_kernel()
    if kernel is None:
        return f"there is no kernel for the guest: {KERNEL_HINT}"
    if not is_usable(kernel):
        return f"{kernel} cannot be used: {KERNEL_HINT}"
    return None


def is_usable(kernel: Path) -> bool:
    return os.path.isfile(kernel) and os.access(kernel, os.R_OK) and find_modules(kernel) is not None


def can_download() -> bool:
    """Return whether the first run can get QEMU and the kernel by itself."""
    return identify_distribution() in _KERNEL_PACKAGES


def _list_missing() -> list[str]:
    packages = dict(PACKAGES)
    if _has_zstd_modules():
        packages[ZSTD] = "zstd"
    return [package for name, package in packages.items() if not find_program(name)]


def _has_zstd_modules() -> bool:
    kernel = find_kernel()
    if kernel is None:
        return False
    modules = find_modules(kernel)
    return modules is not None and any(modules.rglob("*.ko.zst"))


def ensure_tools(say: Say) -> Path:
    """Download what is missing or damaged, and return the kernel. Raises `UsageError` or `EnvironmentFailure`."""
    if reason := why_unavailable():
        raise UsageError(f"--env vm: {reason}")
    if can_download():
        # The kernel comes first, because its modules decide whether zstd is needed.
        if not os.environ.get(KERNEL_VARIABLE):
            ensure_cached("kernel", partial(_download_kernel, say=say), say)
        if _list_missing() or (cache_directory() / "tools").exists():
            ensure_cached("tools", partial(_download_programs, say=say), say, is_complete=lambda: not _list_missing())

    if missing := _list_missing():
        raise UsageError(f"--env vm: the downloaded programs cannot be run: {advise_installation(*missing)}")
    kernel = find_kernel()
    if kernel is None or not is_usable(kernel):
        raise UsageError(f"--env vm: the downloaded packages have no kernel with modules: {KERNEL_HINT}")
    return kernel


def _download_kernel(root: Path, say: Say) -> None:
    package = _KERNEL_PACKAGES[str(identify_distribution())]
    _unpack([package], "linux-*.deb", root, say)


def _download_programs(root: Path, say: Say) -> None:
    if missing := _list_missing():
        _unpack(missing, "*.deb", root, say)


def _unpack(packages: list[str], pattern: str, root: Path, say: Say) -> None:
    """Download packages and the dependencies that this machine lacks, and unpack those that match the pattern."""
    say(f"downloading {', '.join(packages)} to {cache_directory()}; nothing is installed")
    state = root / "apt"
    apt = _prepare_apt(state)
    call(*apt, "update")
    call(*apt, "install", "--download-only", "--no-install-recommends", *packages)
    for package in sorted((state / "archives").glob(pattern)):
        call("dpkg-deb", "--extract", package, root)
    shutil.rmtree(state)


def _prepare_apt(state: Path) -> list[str]:
    """Return the words that start an apt which keeps all its state in this new directory, and so needs no root."""
    for name in ("lists", "archives"):
        (state / name / "partial").mkdir(parents=True)

    # Only libraries count as installed. Other parts of QEMU or of a kernel would be left out, or cause conflicts.
    installed = Path("/var/lib/dpkg/status").read_bytes().split(b"\n\n")
    libraries = b"".join(entry + b"\n\n" for entry in installed if entry.startswith(b"Package: lib"))
    without_dependencies = re.sub(rb"\n(Pre-)?Depends: .*", b"", libraries)
    (state / "status").write_bytes(without_dependencies + _FIRMWARE_STATUS)
    (state / "settings").write_text("#clear APT::Update;\n")  # hooks that would act on the machine's own lists

    places = [f"-oDir::State={state}", f"-oDir::State::status={state}/status", f"-oDir::Cache={state}"]
    return ["apt-get", "-qq", *places, f"-c{state}/settings", "-oDebug::NoLocking=1", "-oAcquire::Languages=none"]
