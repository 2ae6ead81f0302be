"""Identify the harness process that created a Docker resource, and tell whether it still exists.

A process id is not enough: ids are reused, and restart after a boot and in each PID namespace, such as a container's.
Together with the start time, the namespace and the boot id it is unique on its host. A process in another namespace is
invisible from here and must not be treated as dead. Only its undo log shows that its run has ended, because a live run
keeps the log locked (`harness.undo_log`).
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import asdict, dataclass, fields

from splitbrain.harness.agent.procfs import read_process_state
from splitbrain.harness.environments.asyncio_runtime import boot_id

LABEL = "splitbrain"
RUN_LABEL = f"{LABEL}.run"


@dataclass(frozen=True, slots=True)
class Owner:
    """A harness process."""

    host: str
    boot: str
    namespace: str
    pid: str
    started: str

    @classmethod
    def current(cls) -> Owner:
        """Return the owner that identifies this process."""
        pid = str(os.getpid())
        return cls(os.uname().nodename, boot_id(), _read_pid_namespace(), pid, _read_start_time(pid) or "")

    @classmethod
    def from_labels(cls, labels: Mapping[str, str]) -> Owner:
        """Return the owner that `labels` name. A missing label becomes an empty field, which matches no host."""
        return cls(*(labels.get(f"{LABEL}.{field.name}", "") for field in fields(cls)))

    def labels(self) -> dict[str, str]:
        """Return the labels by which `from_labels` recognises this owner."""
        return {f"{LABEL}.{name}": value for name, value in asdict(self).items()}

    def is_dead(self) -> bool:
        """Return whether the process has certainly ended; False for one that cannot be seen from here."""
        if self.host != os.uname().nodename:
            return False
        if self.boot != boot_id():
            return True
        return self.namespace == _read_pid_namespace() and _read_start_time(self.pid) != self.started


def _read_pid_namespace() -> str:
    """Return the process namespace, in which our process ids are valid."""
    return os.readlink("/proc/self/ns/pid")


def _read_start_time(pid: str) -> str | None:
    """Return when the process started, in clock ticks since the boot; None if there is no such process."""
    state = read_process_state(int(pid))
    return None if state is None else str(state.started)
