"""Compile the launcher and the clock layer's stub, and write their bytes into Python modules beside the sources.

python scripts/build_machine_code.py

The modules are checked in, so users need no compiler. Run this after changing a C file. It needs Debian's packages
gcc, gcc-aarch64-linux-gnu and libc6-dev-arm64-cross.
"""

from __future__ import annotations

import subprocess
import tempfile
import textwrap
from pathlib import Path
from typing import NamedTuple

AGENT = Path(__file__).resolve().parent.parent / "harness" / "agent"
TIMEOUT_S = 120
HEX_DIGITS_PER_LINE = 112

COMMON_FLAGS = (
    *("-std=gnu11", "-Wall", "-Wextra", "-Werror"),
    *("-ffreestanding", "-nostdlib", "-static", "-mgeneral-regs-only"),  # no C library, and no vector registers
    *("-fno-stack-protector", "-fno-asynchronous-unwind-tables", "-fno-unwind-tables"),
    *("-fno-ident", "-Wl,--build-id=none", "-Wl,-z,noexecstack"),
)
EXECUTABLE_FLAGS = ("-Os", "-fno-pie", "-no-pie", "-s", "-Wl,-z,noseparate-code")
STUB_FLAGS = ("-O2", "-fpie", "-no-pie", "-mcx16", "-fcf-protection=none", "-Wl,--entry=0")


class Target(NamedTuple):
    """One source, compiled for one architecture. With a linker script it becomes bare code, otherwise a program."""

    source: Path
    architecture: str
    linker_script: Path | None = None

    @property
    def module(self) -> Path:
        """The file that holds the result."""
        return self.source.with_name(f"{self.source.stem}_{self.architecture}.py")

    def tool(self, name: str) -> str:
        """Return the command of a compiler or a binary tool for this architecture."""
        return f"{self.architecture}-linux-gnu-{name}"


TARGETS = (
    Target(AGENT / "launcher" / "launch.c", "x86_64"),
    Target(AGENT / "launcher" / "launch.c", "aarch64"),
    Target(AGENT / "clock_layer" / "stub.c", "x86_64", AGENT / "clock_layer" / "stub.ld"),
)


def run(*command: str | Path) -> str:
    """Return the output of a command."""
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S, check=True).stdout


def describe_compiler(target: Target) -> str:
    """Return the versions of the compiler and the linker, on which the bytes depend."""
    linker_version = run(target.tool("ld"), "--version").splitlines()[0].split()[-1]
    return f"gcc {run(target.tool('gcc'), '-dumpfullversion').strip()}, binutils {linker_version}"


def compile_target(target: Target) -> tuple[bytes, dict[str, int]]:
    """Return the bytes, and for bare code the offsets of its global symbols."""
    with tempfile.TemporaryDirectory() as directory:
        output, compiler = Path(directory, "output"), target.tool("gcc")
        if target.linker_script is None:
            run(compiler, *COMMON_FLAGS, *EXECUTABLE_FLAGS, "-o", output, target.source)
            return output.read_bytes(), {}
        run(compiler, *COMMON_FLAGS, *STUB_FLAGS, "-T", target.linker_script, "-o", output, target.source)
        rows = [line.split() for line in run(target.tool("nm"), "--extern-only", "--numeric-sort", output).splitlines()]
        run(target.tool("objcopy"), "--output-target=binary", "--only-section=.text", output)
        return output.read_bytes(), {name: int(offset, 16) for offset, _, name in rows}


def render_module(target: Target) -> str:
    """Compile a target, and return the text of its module."""
    code, symbols = compile_target(target)
    lines = [
        f'"""{target.source.name} for {target.architecture}, built by scripts/build_machine_code.py. Do not edit."""',
        "",
        f'COMPILER = "{describe_compiler(target)}"',
    ]
    if symbols:
        lines += ["SYMBOLS = {", *(f'    "{name}": {offset},' for name, offset in symbols.items()), "}"]
    lines += ["CODE = bytes.fromhex(", *(f'    "{row}"' for row in textwrap.wrap(code.hex(), HEX_DIGITS_PER_LINE)), ")"]
    return "\n".join(lines) + "\n"


def main() -> None:
    """Write all modules."""
    for target in TARGETS:
        target.module.write_text(render_module(target))


if __name__ == "__main__":
    main()
