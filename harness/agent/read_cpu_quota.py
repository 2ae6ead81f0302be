"""The CPU quota of this process's control group (cgroups(7), version 1 or 2). It can only be set from outside."""

from __future__ import annotations

from pathlib import Path

from .measurement_types import CpuQuota

ROOT = Path("/sys/fs/cgroup")
_PERIOD_MS = 100


def read_cpu_quota(root: Path = ROOT) -> CpuQuota | None:
    """Return the quota of the control group mounted at `root`; None if the kernel does not support quotas."""
    try:
        if (root / "cpu.max").exists():
            quota, period = _read_text(root / "cpu.max").replace("max", "-1").split()
            throttled_ms = _read_cpu_stat(root)["throttled_usec"] // 1000
        else:
            quota, period = (_read_text(root / "cpu" / f"cpu.cfs_{name}_us") for name in ("quota", "period"))
            throttled_ms = _read_cpu_stat(root / "cpu")["throttled_time"] // 1_000_000
    except (OSError, ValueError, KeyError):
        return None
    return CpuQuota(max(0, int(quota)) / int(period) * _PERIOD_MS, throttled_ms)


def _read_cpu_stat(group: Path) -> dict[str, int]:
    """Return the counters in a control group's cpu.stat, by name."""
    words = _read_text(group / "cpu.stat").split()
    return dict(zip(words[::2], map(int, words[1::2]), strict=True))


def _read_text(path: Path) -> str:
    return path.read_text(encoding="ascii").strip()
