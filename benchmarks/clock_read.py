"""What the clock layer costs a program: a clock read, a timed wait and an execve; JSON on stdout. Needs gcc.

python benchmarks/clock_read.py [--reads 5000000]
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE

from splitbrain.harness.agent import layer_rpc
from splitbrain.harness.agent.launcher.daemon import CONTROL_SOCKET
from splitbrain.harness.agent.launcher.handshake import EXECUTABLE

TIMEOUT_S = 120
POLL_S = 0.01
REPETITIONS = 5
ROUNDS = {"direct_read": 5000, "expired_wait": 1000, "execve": 200}
SETTING = {"offset_ms": 3_600_000, "rate": 1.5, "strobe_ms": 0}

PROGRAM = r"""
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* The clock layer does not skew CPU time. */
static long cpu_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &time);
    return time.tv_sec * 1000000000 + time.tv_nsec;
}

/* `program OPERATION COUNT` waits for a line of input, and then prints the nanoseconds of CPU for the operations. */
int main(int count, char **arguments) {
    struct timespec time;
    if (count < 3) return 0;
    puts("ready");
    fflush(stdout);
    getchar();
    long rounds = atol(arguments[2]), start_ns = cpu_ns();
    if (!strcmp(arguments[1], "wall_read")) while (rounds--) clock_gettime(CLOCK_REALTIME, &time);
    if (!strcmp(arguments[1], "monotonic_read")) while (rounds--) clock_gettime(CLOCK_MONOTONIC, &time);
    if (!strcmp(arguments[1], "direct_read")) while (rounds--) syscall(SYS_clock_gettime, CLOCK_REALTIME, &time);
    if (!strcmp(arguments[1], "expired_wait"))
        while (rounds--) clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &(struct timespec){.tv_sec = 1}, NULL);
    if (!strcmp(arguments[1], "execve"))
        while (rounds--) fork() ? wait(NULL) : execl(arguments[0], arguments[0], NULL);
    printf("%ld\n", cpu_ns() - start_ns);
}
"""


@contextmanager
def skewing_launcher(directory: Path, clock: str) -> Iterator[Path]:
    """Yield the launcher of a daemon whose clock is skewed."""
    directory.mkdir()
    command = [sys.executable, "-P", "-m", "splitbrain.harness.agent.launcher", str(directory), "--clock", clock]
    with subprocess.Popen(command) as daemon:
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while not (directory / CONTROL_SOCKET).exists():
                if daemon.poll() is not None or time.monotonic() > deadline:
                    sys.exit("the launcher's daemon did not start")
                time.sleep(POLL_S)
            layer_rpc.call(directory / CONTROL_SOCKET, "set_clock", **SETTING)
            yield directory / EXECUTABLE
            if problems := layer_rpc.call(directory / CONTROL_SOCKET, "problems"):
                sys.exit(problems[0])
        finally:
            daemon.kill()


def run(command: Sequence[Path], operation: str, count: int) -> tuple[float, float]:
    """Return nanoseconds of CPU and elapsed nanoseconds per operation in the fastest run: noise can only add."""
    cpu_ns, elapsed_ns = [], []
    for _ in range(REPETITIONS):
        with subprocess.Popen([*command, operation, str(count)], stdin=PIPE, stdout=PIPE) as program:
            assert program.stdout is not None
            program.stdout.readline()
            start_ns = time.monotonic_ns()
            cpu_ns.append(int(program.communicate(b"\n", timeout=TIMEOUT_S)[0]))
            elapsed_ns.append(time.monotonic_ns() - start_ns)
    return min(cpu_ns) / count, min(elapsed_ns) / count


def measure(command: Sequence[Path], reads: int) -> dict[str, float]:
    """Return CPU time for what the program does itself, and elapsed time for what involves the daemon."""
    return {
        **{f"{name}_ns": round(run(command, name, reads)[0], 1) for name in ("wall_read", "monotonic_read")},
        **{f"{name}_us": round(run(command, name, count)[1] / 1000, 1) for name, count in ROUNDS.items()},
    }


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--reads", type=int, default=5_000_000)
    reads = parser.parse_args().reads
    with tempfile.TemporaryDirectory() as directory:
        program = Path(directory, "program")
        compile_command = ["gcc", "-O2", "-o", str(program), "-x", "c", "-"]
        subprocess.run(compile_command, input=PROGRAM, text=True, timeout=TIMEOUT_S, check=True)
        results = {"without_layer": measure([program], reads)}
        for clock in ("wall", "monotonic"):
            with skewing_launcher(Path(directory, clock), clock) as launcher:
                results[f"clock_{clock}"] = measure([launcher, program], reads)
    json.dump({"setting": SETTING, "results": results}, sys.stdout, indent=2)
    print()


if __name__ == "__main__":
    main()
