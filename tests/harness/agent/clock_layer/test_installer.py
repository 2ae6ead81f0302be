"""A program that cannot be skewed still runs and is reported. One that can sees no trace of the installation."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from splitbrain.harness.agent.clock_layer.installer import STUB_ADDRESS
from support.machines.launcher_daemon import TIMEOUT_S, launcher_daemon

pytestmark = pytest.mark.integration

EXIT_STATUS = 7
EXIT_64 = f'__asm__(".globl _start; _start: mov $60, %eax; mov ${EXIT_STATUS}, %edi; syscall");'
EXIT_32 = f'__asm__(".globl _start; _start: mov $1, %eax; mov ${EXIT_STATUS}, %ebx; int $0x80");'
EXECUTE_ARGUMENTS_32 = """
__asm__(".globl _start; _start: mov $11, %eax; mov 8(%esp), %ebx; lea 8(%esp), %ecx; xor %edx, %edx; int $0x80");
"""
TRACE_ME_AND_EXECUTE = """
#include <sys/ptrace.h>
#include <sys/wait.h>
#include <unistd.h>
int main(void) {
    int status, child = fork();
    if (!child) ptrace(PTRACE_TRACEME, 0, 0, 0), execl("/bin/true", "true", NULL);
    while (wait(&status) > 0 && WIFSTOPPED(status)) ptrace(PTRACE_CONT, child, 0, 0);
    return status;
}
"""


@pytest.fixture
def daemon(tmp_path):
    with launcher_daemon(tmp_path, "--clock", "wall") as daemon:
        yield daemon


def test_32_bit_programs_are_reported_once_each_and_may_start_others(daemon, compile_program):
    exiting, executing = (compile_program(source, "-m32", "-nostdlib") for source in (EXIT_32, EXECUTE_ARGUMENTS_32))
    try:
        subprocess.run([exiting], timeout=TIMEOUT_S, check=False)
    except OSError:
        pytest.skip("this kernel does not run 32-bit programs")
    assert daemon.run(executing, exiting).returncode == EXIT_STATUS
    daemon.set_clock(offset_ms=-1e15)
    assert daemon.output(executing, "/bin/date", "-u", "+%Y") == "1970\n"
    assert daemon.call("problems") == [
        f"the clock of {program} could not be skewed: it is a 32-bit program" for program in (executing, exiting)
    ]


def test_a_program_at_the_address_of_the_stub_is_reported(daemon, compile_program):
    program = compile_program(EXIT_64, "-nostdlib", f"-Wl,-Ttext-segment={STUB_ADDRESS:#x}")
    assert daemon.run(program).returncode == EXIT_STATUS
    assert daemon.call("problems") == [f"the clock of {program} could not be skewed: the stub's address is in use"]


def test_a_program_under_a_debugger_is_reported(daemon, compile_program):
    debugger = compile_program(TRACE_ME_AND_EXECUTE)
    assert daemon.run(debugger).returncode == 0
    reason = "ptrace is not permitted, or a debugger is attached"
    assert daemon.call("problems") == [f"the clock of a program that {debugger} started could not be skewed: {reason}"]


def test_a_program_is_not_traced_and_has_no_further_descriptor(wall):
    with wall.start("cat") as program:
        print("started", file=program.stdin, flush=True)
        program.stdout.readline()
        assert "TracerPid:\t0\n" in Path(f"/proc/{program.pid}/status").read_text()
        assert {path.name for path in Path(f"/proc/{program.pid}/fd").iterdir()} == {"0", "1", "2"}
