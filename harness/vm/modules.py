"""Read the kernel modules that the guest loads, however their distribution has compressed them."""

from __future__ import annotations

import re
from collections.abc import Collection
from pathlib import Path

from splitbrain.harness.errors import UsageError
from splitbrain.harness.vm import tools

_MODULES = """crc32c_generic nfit nd_pmem erofs overlay ext4 brd fuse bridge veth tcp_diag udp_diag unix_diag nf_tables
    nft_compat iptable_filter ip6table_filter xt_tcpudp xt_mark xt_statistic xt_NFQUEUE xt_TEE nfnetlink_queue
    ipt_REJECT ip6t_REJECT xt_comment xt_conntrack xt_multiport sch_netem sch_tbf"""
"""The kernel modules that the harness needs, and that custom faults often do. The guest loads none on demand."""
_BOOT_MODULES = ("nfit", "nd_pmem", "erofs", "overlay")
"""Without these, the guest cannot mount its image."""
_DECOMPRESSORS = {".xz": ("busybox", "xzcat"), ".gz": ("busybox", "zcat"), ".zst": (tools.ZSTD, "-dcf")}
"""Every image needs BusyBox anyway, whereas a machine may lack both `xzcat` and Python's `lzma`."""
_MODULE_DEPENDENCIES = rb"(?<![a-z])depends=([\w,-]*)"
"""A field in a kernel module, such as `depends=mbcache,jbd2`."""


def read_modules(kernel: Path) -> dict[str, bytes]:
    """Return those of `_MODULES` that are not built in, each after those that it depends on."""
    directory = Path(str(tools.find_modules(kernel)))
    files = {_name_module(file): file for file in directory.rglob("*.ko*")}
    _require_boot_modules(directory, files)
    modules: dict[str, bytes] = {}

    def visit(name: str) -> None:
        if name not in files or name in modules:
            return
        code = _decompress(files[name])
        for dependencies in re.findall(_MODULE_DEPENDENCIES, code):
            for dependency in dependencies.decode().split(","):
                visit(dependency.replace("-", "_"))
        modules[name] = code

    for name in _MODULES.split():
        visit(name)
    return modules


def _name_module(file: Path) -> str:
    """The kernel does not distinguish `-` from `_` in the name of a module."""
    return file.name.partition(".")[0].replace("-", "_")


def _require_boot_modules(directory: Path, loadable: Collection[str]) -> None:
    """Raise `UsageError` if the guest would wait in vain for its image."""
    listing = directory / "modules.builtin"
    if not listing.exists():  # any module may be built in
        return
    built_in = {_name_module(Path(line)) for line in listing.read_text(errors="replace").split()}
    missing = [name for name in _BOOT_MODULES if name not in loadable and name not in built_in]
    if missing:
        advice = f"add the kernel's extra modules, or name another kernel in {tools.KERNEL_VARIABLE}"
        raise UsageError(f"--env vm: {directory} lacks {', '.join(missing)}; {advice}")


def _decompress(file: Path) -> bytes:
    if file.suffix not in _DECOMPRESSORS:
        return file.read_bytes()
    program, argument = _DECOMPRESSORS[file.suffix]
    return tools.call(*tools.command(program), argument, file)
