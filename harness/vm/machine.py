"""Start and control QEMU: one core whose clock counts instructions, and no device that brings in the host's timing."""

from __future__ import annotations

import io
import json
import os
import re
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, BinaryIO

import msgspec

from splitbrain.harness.agent.deadline import Deadline, wait_for_data, watch_process
from splitbrain.harness.agent.processes.procfs import read_cpu_s
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.tether import kill_group, tether
from splitbrain.harness.safety.escape import short
from splitbrain.harness.vm import mailbox, tools
from splitbrain.harness.vm.cache import cache_directory

CLOCK = "shift=0,sleep=off,align=off,rr=record,rrfile=/dev/null"
"""Recording makes QEMU's main loop and the CPU take turns. Otherwise they race to advance an idle guest's clock."""
KNOWN_VERSIONS = "use QEMU 7.2 or 10.0"
SILENCE_S = 120.0
"""A guest sends several reports per second of its clock. It hangs if QEMU computes or rests for this long without
one. The time that QEMU waits for a processor does not count.
"""

_CPU = "Westmere,level=13,+xsave,+xsaveopt,+avx,+avx2,+fma,+f16c,+bmi1,+bmi2,+abm,+movbe,+rdtscp,+adx"
"""x86-64-v3, without RDRAND, whose state is not part of a snapshot."""
_KERNEL_OPTIONS = (
    "console=ttyS0 quiet panic=-1 nokaslr norandmaps mitigations=off init_on_alloc=0 audit=0 cryptomgr.notests "
    "no_timer_check tsc=reliable tsc_early_khz=1000000 clocksource=tsc noautogroup sysctl.vm.panic_on_oom=1 "
    "nowatchdog sysctl.kernel.sched_rt_runtime_us=-1"
)
"""With `norandmaps`, QEMU need not translate a program again for each of its processes."""
_MEMORY_VARIABLE = "SPLITBRAIN_VM_MEGABYTES"
_MAPPED_MEGABYTES = 32 << 10
"""The address space beyond the guest's memory, into which the image and the mailbox are mapped."""
_POLL_S = 0.01


class Machine:
    """A QEMU process with its files in `directory`. Methods raise `EnvironmentFailure`."""

    def __init__(self, process: subprocess.Popen[bytes], monitor: socket.socket, directory: Path) -> None:
        self._process = process
        self._monitor = monitor
        self._directory = directory

    def ask(self, command: str, **arguments: object) -> Any:  # noqa: ANN401 - JSON
        """Send a command of the QEMU Machine Protocol, and return its result."""
        try:
            self._monitor.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
            with self._monitor.makefile("rb", buffering=0) as lines:
                while line := self._read_reply(lines):
                    reply = json.loads(line)
                    if "error" in reply:
                        raise EnvironmentFailure(f"QEMU refused {command}: {reply['error']['desc']}")
                    if "return" in reply:
                        return reply["return"]
        except OSError as error:
            raise self._explain(f"QEMU does not answer ({error})") from None
        raise self._explain("QEMU has exited")

    def _read_reply(self, lines: io.RawIOBase) -> bytes:
        wait_for_data(self._monitor, self.create_deadline())
        return lines.readline()

    def create_deadline(self) -> Deadline:
        """Return a deadline for one step of QEMU."""
        return Deadline(SILENCE_S, watch_process(self._process.pid))

    def transfer_snapshot(self, verb: str) -> None:
        """Do `savevm` or `loadvm`, without the image and the mailbox. `migrate` would abort a QEMU that records."""
        self.ask("migrate-set-capabilities", capabilities=[{"capability": "x-ignore-shared", "state": True}])
        if error := self.ask("human-monitor-command", **{"command-line": f"{verb} booted"}):
            raise EnvironmentFailure(f"QEMU's {verb} failed: {short(error, 200)}; delete {cache_directory()}")

    def run(self) -> Iterator[mailbox.Message]:
        """Let the guest run, and yield its messages."""
        self.ask("cont")
        with (self._directory / "messages").open("rb") as messages:
            while True:
                yield self._wait_for_message(messages)

    def _wait_for_message(self, messages: BinaryIO) -> mailbox.Message:
        deadline = self.create_deadline()
        # A guest that hangs usually spins, which the deadline would treat as progress until its bound.
        cpu_limit_s = read_cpu_s(self._process.pid) + SILENCE_S
        line = b""
        while not deadline.has_passed() and read_cpu_s(self._process.pid) < cpu_limit_s:
            line += messages.readline()
            if line.endswith(b"\n"):
                message: mailbox.Message = msgspec.json.decode(line, type=mailbox.Message)
                return message
            if self._process.poll() is not None:
                raise self._explain("the virtual machine has stopped")
            time.sleep(_POLL_S)
        raise self._explain(f"the virtual machine hangs: it has been silent for {deadline.missed_s:g} s")

    def _explain(self, problem: str) -> EnvironmentFailure:
        """Return the failure for a problem, with what the console says about its cause."""
        text = (self._directory / "console").read_text(errors="replace")
        if "Out of memory" in text:
            return EnvironmentFailure(f"the guest's {read_megabytes()} MB of memory are full; raise {_MEMORY_VARIABLE}")

        without_stack_trace = re.sub(r"(?s)(Kernel panic[^\n]*).*", r"\1", text)
        if last_lines := without_stack_trace.strip().splitlines()[-3:]:
            problem += f"; its last output: {short(' / '.join(last_lines), 600)}"
        return EnvironmentFailure(problem)


def read_megabytes() -> int:
    """Return the size of the guest's memory. Raises `UsageError`."""
    text = os.environ.get(_MEMORY_VARIABLE) or "3072"
    if not re.fullmatch(r"[1-9][0-9]{3,5}", text):
        raise UsageError(f"{_MEMORY_VARIABLE}={short(text)}: must be from 1000 to 999999")
    return int(text)


@contextmanager
def _start(directory: Path, options: Sequence[str], clock: str = CLOCK) -> Iterator[Machine]:
    """Yield a paused QEMU with these further options, and kill it afterwards."""
    ours, theirs = socket.socketpair()
    common_options = [
        "-nodefaults", "-no-user-config", "-display", "none", "-nic", "none",
        "-S",  # wait for the command `cont`
        "-no-reboot",  # exit when the kernel panics
        # QEMU retires the numbered types of machine. A snapshot is only loaded by the QEMU that saved it.
        "-machine", "pc,nvdimm=on,smm=off,vmport=off,i8042=off,hpet=off",
        "-cpu", _CPU,
        "-accel", "tcg,thread=single,tb-size=1024",
        # Neither the time nor random numbers come from the host.
        "-icount", clock,
        "-rtc", "clock=vm,base=2027-01-01T00:00:00",
        "-seed", "1",
        # The monitor, to which `Machine.ask` talks.
        "-chardev", f"socket,id=qmp,fd={theirs.fileno()}",
        "-qmp", "chardev:qmp",
    ]  # fmt: skip
    command, keywords = tether([*tools.command(tools.QEMU), *common_options, *options])
    keywords["pass_fds"].append(theirs.fileno())
    with theirs, (directory / "console").open("ab") as log:
        process = subprocess.Popen(command, cwd=directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **keywords)
    try:
        ours.settimeout(SILENCE_S)
        machine = Machine(process, ours, directory)
        machine.ask("qmp_capabilities")  # the protocol's handshake
        yield machine
    finally:
        kill_group(process.pid)
        process.wait()
        ours.close()


@contextmanager
def start_guest(image: Path, directory: Path) -> Iterator[Machine]:
    """Yield a paused machine. `directory` has the files `snapshot` and `mailbox`, which alone the guest can change."""
    (directory / "image").symlink_to(image)
    os.truncate(directory / "mailbox", mailbox.SIZE)
    root_size = (image / "root").stat().st_size
    megabytes = read_megabytes()
    options = [
        "-m", f"{megabytes}M,slots=2,maxmem={megabytes + _MAPPED_MEGABYTES}M",
        "-kernel", "image/kernel", "-initrd", "image/initrd", "-append", _KERNEL_OPTIONS,
        # The image and the mailbox are persistent memory, because the timing of a disk would depend on the host.
        "-object", f"memory-backend-file,id=root,share=on,mem-path=image/root,size={root_size},readonly=on",
        "-device", "nvdimm,memdev=root,unarmed=on",
        "-object", f"memory-backend-file,id=mailbox,share=on,mem-path=mailbox,size={mailbox.SIZE}",
        "-device", "nvdimm,memdev=mailbox",
        # This drive only stores the snapshot. The guest does not see it.
        "-drive", "if=none,format=qcow2,file=snapshot,cache=unsafe",
        # The guest's ttyS0 and ttyS1.
        "-chardev", "file,id=console,path=console,append=on", "-serial", "chardev:console",
        "-serial", "file:messages",
    ]  # fmt: skip
    with _start(directory, options) as machine:
        yield machine


_NAPS = 4096
_NAP_FIRMWARE = bytes.fromhex(
    "bc0070 66c70620003b0000f0"  # set up a stack, and point interrupt 8 at the `iret` below
    "b013e620 b008e621 b003e621 b0fee621"  # let the interrupt controller pass only the timer
    "b014e643 b90010"  # make that periodic, and repeat _NAPS times:
    "b040e640"  # restart it with 54 us, which wakes QEMU's main loop
    "89cb 81e3ff0f 4b 79fd"  # count down from the number of this nap, so that some naps begin as that loop runs
    "fb f4 0f31 e6e9 e2eb"  # halt until the interrupt, and print the low byte of the time stamp counter
    "fa ebfe"  # at the end, spin
    "cf"  # iret
)
"""Code for real mode, which spares the test the boot of a kernel."""


def is_deterministic(clock: str = CLOCK) -> bool:
    """Return whether a guest that keeps going idle wakes at the same times twice, while QEMU's main loop is busy."""
    return _time_naps(clock) == _time_naps(clock)


def _time_naps(clock: str) -> bytes:
    """Run `_NAP_FIRMWARE`, and return one byte of the time at which each nap ended."""
    with scratch_directory() as directory:
        # The processor starts in the last 16 bytes of the 64 KB, which jump to the beginning.
        reset_vector = bytes.fromhex("ea000000f0").ljust(16)
        (directory / "firmware").write_bytes(_NAP_FIRMWARE.ljust(0xFFF0) + reset_vector)
        options = ["-cpu", "qemu64,-apic", "-bios", "./firmware", "-debugcon", "file:naps"]
        with _start(directory, options, clock) as machine:
            deadline = machine.create_deadline()
            while (directory / "naps").stat().st_size < _NAPS:
                if deadline.has_passed():
                    raise EnvironmentFailure(f"QEMU did not finish the test of its clock in {deadline.missed_s:g} s")
                machine.ask("cont")  # repeating this keeps QEMU's main loop busy
        return (directory / "naps").read_bytes()
