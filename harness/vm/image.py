"""Build the guest's root file system and initrd, boot them, and cache them with the snapshot by their content."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import stat
from collections.abc import Mapping
from hashlib import file_digest, sha256
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.store import Say
from splitbrain.harness.vm import machine, mailbox, tools
from splitbrain.harness.vm.imports import find_interpreter
from splitbrain.harness.vm.survey import Needs

_MODULES = """crc32c_generic nfit nd_pmem erofs overlay ext4 brd fuse bridge veth tcp_diag udp_diag unix_diag nf_tables
    nft_compat iptable_filter ip6table_filter xt_tcpudp xt_mark xt_statistic xt_NFQUEUE xt_TEE nfnetlink_queue
    ipt_REJECT ip6t_REJECT xt_comment xt_conntrack xt_multiport sch_netem sch_tbf"""
"""What the harness uses, and what custom faults often do. The guest loads none on demand."""

_INIT = f"""#!/busybox sh
set -e
/busybox mkdir -p /bin /proc /image /changes /new
/busybox mount -t proc proc /proc
/busybox --install -s /bin
mount -t devtmpfs dev /dev
for module in /*.ko; do
    case $module in *-brd.ko) insmod $module rd_nr=1 rd_size=16777216 ;; *) insmod $module ;; esac
done
until [ -b /dev/pmem0 ] && [ -b /dev/pmem1 ]; do sleep 0.01; done
# The two devices appear in either order.
if mount -t erofs -o ro /dev/pmem0 /image 2>/dev/null; then
    ln -s pmem1 /dev/mailbox
else
    mount -t erofs -o ro /dev/pmem1 /image
    ln -s pmem0 /dev/mailbox
fi
mount -t tmpfs -o size=100% changes /changes
mkdir /changes/upper /changes/work
mount -t overlay -o lowerdir=/image,upperdir=/changes/upper,workdir=/changes/work root /new
cd /new
mkdir -p proc sys dev /dev/shm run tmp var/tmp root mnt .{mailbox.HOME}
chmod 1777 tmp var/tmp
mount -t proc proc proc
mount -t sysfs sys sys
mount -t devtmpfs dev dev
mount -t tmpfs -o size=100% shm dev/shm
ln -s /proc/self/fd dev/fd
ln -s fd/0 dev/stdin; ln -s fd/1 dev/stdout; ln -s fd/2 dev/stderr
echo 127.0.0.1 localhost vm >etc/hosts
hostname vm
ip link set lo up
ulimit -n 65536
export PYTHONHASHSEED=0 HOME=/root LANG=C.UTF-8
"""
_KEPT_IMAGES = 8
_MAX_NAMED_FILES = 20
_BOOT_ATTEMPTS = 3


class Image(NamedTuple):
    """A directory of the cache, and the version or checksum of each thing that a run in it depends on."""

    directory: Path
    versions: Mapping[str, str]


def checksum(value: object) -> str:
    return sha256(repr(value).encode()).hexdigest()[:12]


def ensure_image(needs: Needs, say: Say) -> Image:
    """Return the booted image, after building it if necessary. Raises `UsageError` or `EnvironmentFailure`."""
    kernel = tools.ensure_tools(say)
    entries = {path: _identify(path) for path in needs.paths}
    package = os.path.dirname(Path(__file__).resolve().parent)
    versions = {
        "QEMU": tools.read_qemu_version(),
        "kernel": kernel.name.removeprefix("vmlinuz-"),
        "memory": f"{machine.read_megabytes()} MB",
        "harness": checksum([entry for path, entry in entries.items() if path.startswith(package)]),
    }
    own_first = sorted(needs.named, key=lambda file: file[1].startswith("/usr/"))
    versions |= {f"file {name}": checksum(entries[path]) for name, path in own_first[:_MAX_NAMED_FILES]}
    programs = [_identify(os.path.realpath(str(tools.find_program(name)))) for name in tools.PACKAGES]
    key = checksum([versions, entries, needs.generated, needs.search_paths, programs, _identify(kernel)])
    directory = tools.ensure_cached(f"image-{key}", lambda draft: _build(needs, kernel, draft, say))
    return Image(directory, {"image": (directory / "hash").read_text(), **versions})


def _identify(path: str | Path) -> object:
    mode = os.lstat(path).st_mode
    if not stat.S_ISREG(mode):
        return stat.S_ISLNK(mode) and os.readlink(path)
    with open(path, "rb") as file:
        return mode & 0o755, file_digest(file, sha256).hexdigest()


def _build(needs: Needs, kernel: Path, image: Path, say: Say) -> None:
    if not machine.is_deterministic():
        raise UsageError(f"--env vm: QEMU {tools.read_qemu_version()} is not deterministic; {machine.KNOWN_VERSIONS}")
    for old in sorted(image.parent.glob("image-*"), key=os.path.getmtime)[: 1 - _KEPT_IMAGES]:
        shutil.rmtree(old.rename(image / "old"))
    say(f"building the guest's image from {len(needs.paths):,} files")
    _write_root(needs, image)
    _write_initrd(needs, kernel, image)
    shutil.copyfile(kernel, image / "kernel")
    for file in (files := [image / name for name in ("kernel", "initrd", "root")]):
        file.chmod(0o600)
    (image / "hash").write_text(checksum([*map(_identify, files)]))
    say("booting it; runs of the same programs will start from a snapshot")
    if not any(_take_snapshot(image) for _ in range(_BOOT_ATTEMPTS)):
        raise EnvironmentFailure("this machine was too busy to stop the guest for its snapshot; try again")


def _write_root(needs: Needs, image: Path) -> None:
    (stage := image / "stage").mkdir()
    for path in needs.paths:
        copy = Path(f"{stage}{path}")
        mode = os.lstat(path).st_mode
        if stat.S_ISDIR(mode):
            copy.mkdir(exist_ok=True)
        else:
            shutil.copyfile(path, copy, follow_symlinks=False)
        if stat.S_ISREG(mode):
            copy.chmod(mode & 0o755)
    for path, text in needs.generated.items():
        (copy := Path(f"{stage}{path}")).unlink(missing_ok=True)  # a link would lead out of the stage
        copy.write_text(text)
        copy.chmod(0o755)
    # All files get the same time, so ordinary bytecode would be stale. Some files are not meant to compile.
    script = (
        "import compileall as c; c.compile_dir('.', quiet=2, invalidation_mode=c.py_compile.PycInvalidationMode(3))"
    )
    for python in needs.pythons:
        tools.call(python, "-S", "-c", script, cwd=stage, env={"PYTHONHASHSEED": "0", **needs.search_paths})
    for directory, _, names in os.walk(stage):  # whatever the umask is
        for path in [directory, *(f"{directory}/{name}" for name in names if name.endswith(".pyc"))]:
            os.chmod(path, 0o755)
    fixed = ["-T1700000000", "-U00000000-0000-0000-0000-000000000001", "--all-root", "-x-1", "--quiet"]
    tools.call(*tools.command("mkfs.erofs"), *fixed, root := image / "root", stage)
    os.truncate(root, -(-root.stat().st_size >> 24) << 24)  # Linux maps persistent memory in units of 16 MB
    shutil.rmtree(stage)


def _write_initrd(needs: Needs, kernel: Path, image: Path) -> None:
    """Write a cpio archive without times or owners."""
    guest = [*map("=".join, needs.search_paths.items()), find_interpreter(), "-P", "-m", f"{__package__}.guest"]
    files = {
        "init": f"{_INIT}exec switch_root /new /usr/bin/env {shlex.join(guest)}\n".encode(),
        "busybox": Path(str(tools.find_program("busybox"))).read_bytes(),
        **{f"{number:02}-{name}.ko": code for number, (name, code) in enumerate(_read_modules(kernel).items())},
        "TRAILER!!!": b"",
    }
    with (image / "initrd").open("wb") as archive:
        for inode, (name, data) in enumerate(files.items(), 1):
            fields = (inode, stat.S_IFREG | 0o755, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name) + 1, 0)
            for part in (b"070701" + b"".join(b"%08x" % field for field in fields) + name.encode() + b"\0", data):
                archive.write(part + bytes(-len(part) % 4))


def _read_modules(kernel: Path) -> dict[str, bytes]:
    """Return those of `_MODULES` that are not built in, each after those that it depends on."""
    installed = Path(str(tools.find_modules(kernel))).rglob("*.ko*")
    files = {file.name.partition(".")[0].replace("-", "_"): file for file in installed}
    modules = dict[str, bytes]()

    def visit(name: str) -> None:
        if name in files and name not in modules:
            unpack = {".xz": "xzcat", ".zst": "zstdcat", ".gz": "zcat"}.get(files[name].suffix, "cat")
            code = tools.call(unpack, files[name])
            for other in b",".join(re.findall(rb"(?<![a-z])depends=([\w,-]*)", code)).split(b","):
                visit(other.decode().replace("-", "_"))
            modules[name] = code

    for name in _MODULES.split():
        visit(name)
    return modules


def _take_snapshot(image: Path) -> bool:
    """Boot, and return whether the guest could be saved before it read its job."""
    with scratch_directory() as scratch:
        (scratch / "mailbox").touch()
        tools.call(*tools.command("qemu-img"), "create", "-f", "qcow2", scratch / "snapshot", "1M")
        with machine.start_guest(image, scratch) as guest:
            next(message for message in guest.run() if message[0] == "booted")
            guest.ask("stop")
            if not (scratch / "messages").read_bytes().rstrip().endswith(b'["booted",""]'):
                return False
            guest.transfer_snapshot("savevm")
        shutil.move(scratch / "snapshot", image)
    return True
