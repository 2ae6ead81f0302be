"""Build the guest's root file system and initrd, boot them, and cache them with the snapshot by their content."""

from __future__ import annotations

import os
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
from splitbrain.harness.vm.cache import ensure_cached, list_entries
from splitbrain.harness.vm.imports import find_interpreter
from splitbrain.harness.vm.modules import read_modules
from splitbrain.harness.vm.needs import Needs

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
"""The guest's first program. It mounts the image with a writable overlay. `_write_initrd` adds its last line."""

_KEPT_IMAGES = 8
_MAX_NAMED_FILES = 20
"""How many files have their own checksums in the results, by which a replay can name the one that has changed."""
_BOOT_ATTEMPTS = 3
_PMEM_UNIT_BYTES = 16 << 20
"""Linux maps persistent memory in units of this size."""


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
    users_files_first = sorted(needs.named, key=lambda file: file.path.startswith("/usr/"))
    for file in users_files_first[:_MAX_NAMED_FILES]:
        versions[f"file {file.name}"] = checksum(entries[file.path])

    tool_paths = [os.path.realpath(str(tools.find_program(name))) for name in tools.PACKAGES]
    programs = [_identify(path) for path in tool_paths]
    key = checksum([versions, entries, needs.generated, needs.search_paths, programs, _identify(kernel)])
    directory = ensure_cached(f"image-{key}", lambda draft: _build(needs, kernel, draft, say), say)
    return Image(directory, {"image": (directory / "hash").read_text(), **versions})


def _identify(path: str | Path) -> object:
    """Return what an image keeps of the path: a link's target, a file's mode and content, or False for a directory."""
    mode = os.lstat(path).st_mode
    if stat.S_ISLNK(mode):
        return os.readlink(path)
    if not stat.S_ISREG(mode):
        return False
    with open(path, "rb") as file:
        return mode & 0o755, file_digest(file, sha256).hexdigest()


def _build(needs: Needs, kernel: Path, image: Path, say: Say) -> None:
    if not machine.is_deterministic():
        raise UsageError(f"--env vm: QEMU {tools.read_qemu_version()} is not deterministic; {machine.KNOWN_VERSIONS}")
    _evict_old_images(image)

    say(f"building the guest's image from {len(needs.paths):,} files")
    _write_initrd(needs, kernel, image)
    _write_root(needs, image)
    shutil.copyfile(kernel, image / "kernel")
    files = [image / name for name in ("kernel", "initrd", "root")]
    for file in files:
        file.chmod(0o600)
    (image / "hash").write_text(checksum([_identify(file) for file in files]))

    say("booting it; runs of the same programs will start from a snapshot")
    for _ in range(_BOOT_ATTEMPTS):
        if _take_snapshot(image):
            return
    raise EnvironmentFailure("this machine was too busy to stop the guest for its snapshot; try again")


def _evict_old_images(draft: Path) -> None:
    """Delete the least recently used images, so that the cache has room for the one that is being built."""
    oldest_first = sorted(list_entries("image-*"), key=os.path.getmtime)
    kept_count = _KEPT_IMAGES - 1
    for old in oldest_first[:-kept_count]:
        hidden = old.rename(draft / "old")  # so that no run finds a half-deleted image
        shutil.rmtree(hidden)


def _write_root(needs: Needs, image: Path) -> None:
    """Write the root file system. The same files give the same bytes."""
    stage = image / "stage"
    stage.mkdir()
    _copy_files(needs, stage)
    _compile_python(needs, stage)
    _undo_umask(stage)

    root = image / "root"
    # These fix the time, the UUID and the owner, and leave out extended attributes.
    reproducible = ["-T1700000000", "-U00000000-0000-0000-0000-000000000001", "--all-root", "-x-1"]
    tools.call(*tools.command("mkfs.erofs"), *reproducible, "--quiet", root, stage)
    os.truncate(root, _round_up(root.stat().st_size, _PMEM_UNIT_BYTES))
    shutil.rmtree(stage)


def _copy_files(needs: Needs, stage: Path) -> None:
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
        copy = Path(f"{stage}{path}")
        copy.unlink(missing_ok=True)  # a link would lead out of the stage
        copy.write_text(text)
        copy.chmod(0o755)


def _compile_python(needs: Needs, stage: Path) -> None:
    # All files get the same time, so ordinary bytecode would be stale. Some files are not meant to compile.
    script = (
        "import compileall, py_compile; "
        "compileall.compile_dir('.', quiet=2, invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH)"
    )
    for python in needs.pythons:
        tools.call(python, "-S", "-c", script, cwd=stage, env={"PYTHONHASHSEED": "0", **needs.search_paths})


def _undo_umask(stage: Path) -> None:
    """Give directories and bytecode the same mode whatever the user's umask is."""
    for directory, _, names in os.walk(stage):
        bytecode = [f"{directory}/{name}" for name in names if name.endswith(".pyc")]
        for path in [directory, *bytecode]:
            os.chmod(path, 0o755)


def _round_up(size: int, unit: int) -> int:
    return (size + unit - 1) // unit * unit


def _write_initrd(needs: Needs, kernel: Path, image: Path) -> None:
    """Write the archive from which the guest boots: `_INIT`, a shell, and the kernel modules."""
    assignments = [f"{name}={value}" for name, value in needs.search_paths.items()]
    guest = [*assignments, find_interpreter(), "-P", "-m", f"{__package__}.guest"]
    files = {
        "init": f"{_INIT}exec switch_root /new /usr/bin/env {shlex.join(guest)}\n".encode(),
        "busybox": Path(str(tools.find_program("busybox"))).read_bytes(),
    }
    for number, (name, code) in enumerate(read_modules(kernel).items()):
        files[f"{number:02}-{name}.ko"] = code  # `_INIT` loads them in the order of their names
    files["TRAILER!!!"] = b""  # this name ends a cpio archive

    with (image / "initrd").open("wb") as archive:
        for inode, (name, data) in enumerate(files.items(), 1):
            archive.write(_encode_cpio_entry(inode, name, data))


def _encode_cpio_entry(inode: int, name: str, data: bytes) -> bytes:
    """Return an executable file without a time or an owner, in cpio's format `newc`."""
    fields = {
        "inode": inode, "mode": stat.S_IFREG | 0o755, "uid": 0, "gid": 0, "links": 1, "mtime": 0, "size": len(data),
        "major": 0, "minor": 0, "special_major": 0, "special_minor": 0, "name_size": len(name) + 1, "checksum": 0,
    }  # fmt: skip
    magic = "070701"
    numbers = "".join(f"{value:08x}" for value in fields.values())
    header = f"{magic}{numbers}{name}\0".encode()
    return b"".join(part.ljust(_round_up(len(part), 4), b"\0") for part in (header, data))


def _take_snapshot(image: Path) -> bool:
    """Boot, and return whether the guest could be saved before it read its job."""
    with scratch_directory() as scratch:
        (scratch / "mailbox").touch()
        tools.call(*tools.command("qemu-img"), "create", "-f", "qcow2", scratch / "snapshot", "1M")
        with machine.start_guest(image, scratch) as guest:
            for kind, _ in guest.run():
                if kind == "booted":
                    break
            guest.ask("stop")
            messages = (scratch / "messages").read_bytes()
            if not messages.rstrip().endswith(b'["booted",""]'):  # the guest has already gone on
                return False
            guest.transfer_snapshot("savevm")
        shutil.move(scratch / "snapshot", image)
    return True
