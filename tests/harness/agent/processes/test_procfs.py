"""The states of processes, and CPU quotas in control groups of versions 1 and 2."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from splitbrain.harness.agent.measurements import CpuQuota
from splitbrain.harness.agent.processes.pid_file import wait_until
from splitbrain.harness.agent.processes.procfs import ProcessState, are_stopped, read_cpu_quota, read_process_state


def written(root: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def test_cgroups_version_1(tmp_path: Path) -> None:
    statistics = "nr_periods 31\nnr_throttled 31\nthrottled_time 2305830956\nnr_bursts 0\nburst_time 0\n"
    files = {"cpu/cpu.stat": statistics, "cpu/cpu.cfs_quota_us": "5000\n", "cpu/cpu.cfs_period_us": "100000\n"}
    assert read_cpu_quota(written(tmp_path, files)) == CpuQuota(5.0, 2305)
    written(tmp_path, {"cpu/cpu.cfs_quota_us": "-1\n"})
    assert read_cpu_quota(tmp_path) == CpuQuota(0.0, 2305)


def test_cgroups_version_2(tmp_path: Path) -> None:
    statistics = "usage_usec 800\nuser_usec 400\nsystem_usec 400\nnr_periods 3\nnr_throttled 2\nthrottled_usec 8100\n"
    written(tmp_path, {"cpu.stat": statistics, "cpu.max": "10000 200000\n"})
    assert read_cpu_quota(tmp_path) == CpuQuota(5.0, 8)
    written(tmp_path, {"cpu.max": "max 100000\n"})
    assert read_cpu_quota(tmp_path) == CpuQuota(0.0, 8)


def test_there_is_no_quota_without_kernel_support(tmp_path: Path) -> None:
    assert read_cpu_quota(tmp_path) is None
    assert read_cpu_quota(written(tmp_path, {"cpu.stat": "usage_usec 800\n", "cpu.max": "max 100000\n"})) is None


@pytest.mark.parametrize(("codes", "expected"), [("TT", True), ("TDZ", True), ("TS", False), ("D", False), ("", False)])
def test_a_process_that_cannot_stop_yet_does_not_count_as_running(codes: str, expected: bool) -> None:
    assert are_stopped(ProcessState(1, code, 0, 0, 0) for code in codes) == expected


def test_a_process_is_alive_until_its_last_thread_has_ended() -> None:
    script = "import ctypes, os, threading; threading.Thread(target=os.read, args=(0, 1)).start()"
    command = [sys.executable, "-c", f"{script}; ctypes.CDLL(None).pthread_exit(0)"]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        wait_until("its main thread did not end", lambda: ") Z " in Path(f"/proc/{process.pid}/stat").read_text(), 30)
        assert read_process_state(process.pid).is_alive
        process.kill()
        wait_until("it did not end", lambda: not read_process_state(process.pid).is_alive, 30)
