"""The faults that the engine injects through control groups, which a rootless engine may lack.

Such an engine accepts a CPU quota and discards it, so only its description of itself shows the lack in time.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from splitbrain.harness.nodes.capabilities import Capability

_NO_CGROUPS = "the Docker Engine has no cgroups: a rootless engine needs cgroup v2 and systemd, or use one run by root"
_NO_CONTROLLER = (
    "the rootless Docker Engine has no cgroups for CPU time: add `Delegate=cpu` to systemd's user@.service, "
    "or use an engine run by root"
)


def find_cgroup_obstacles(info: Mapping[str, Any], has_whole_containers: bool) -> dict[str, str]:
    """Given the engine's reply to /info, return the reason for each capability that it cannot provide.

    The engine pauses a node only if the node is a whole container. Otherwise the agent does so with a signal.
    """
    if info.get("CgroupDriver") == "none":
        lacking = [Capability.CPU_QUOTA, Capability.PAUSE] if has_whole_containers else [Capability.CPU_QUOTA]
        return dict.fromkeys(lacking, _NO_CGROUPS)
    is_rootless = "name=rootless" in (info.get("SecurityOptions") or ())
    if is_rootless and info.get("CpuCfsQuota") is False:
        return {Capability.CPU_QUOTA: _NO_CONTROLLER}
    return {}
