"""Start, query and stop the daemons that give an unmodified program a faulty disk, a wrong clock and broken links.

    disk_layer    covers the node's data directory with a FUSE file system that can lose unsynced writes
    launcher      starts the node's programs under a seccomp filter: it reports sync(2), and applies `clock_layer`
    views         shows the disk layer to other containers that mount the node's data
    link_layer    carries the node's connections to its helpers, and disturbs a request when asked

The daemons outlive the agent and the node. Their state is in files, so that a new agent can take over.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from . import disk_space, layer_rpc, mounts
from .crash_data import CrashData
from .disk_layer.backing_store import STORE_NAME
from .disk_layer.mount import abort_requests
from .disk_layer.mount import find_obstacle as find_mount_obstacle
from .logs import read_last_lines
from .measurements import ClockShift, DiskCounts, DiskLayerState, Measurement
from .processes.pid_file import Process, ProcessError, wait_until

# The layers have the names of their faults.
DISK = "disk"
CLOCK = "clock"
LINK = "link"

LAUNCHER = ".layers/launch"
"""The program, relative to the node's directory, that runs its arguments under the layers."""
VIEWS = ".layers/views"
"""The directory, relative to the node's, that has a directory with a launcher for each viewer of the node's data."""

_EXIT_DELAY_S = 1.0
_DEADLINE_S = 10.0
_CLOCK_ERROR_NS = 1000
"""Clock readings are exact, apart from the rounding of gettimeofday(2)."""


class _Daemon:
    """A process that runs a package of the agent, and answers on a control socket."""

    def __init__(self, directory: Path, package: str) -> None:
        self.process = Process(directory / f"{package}.pid")
        self.socket = directory / f"{package}.sock"
        self._package = package
        self._name = package.replace("_", " ")
        self._log = directory / f"{package}.log"
        self._failure_file = directory / f"{package}.failure"

    @property
    def is_installed(self) -> bool:
        """Whether the daemon was started, even if it has died since."""
        return self.process.pid_file.exists()

    def start(self, *arguments: str) -> None:
        """Start the daemon, unless it was started before, and wait until it answers. Raises `ProcessError`."""
        if not self.is_installed:
            command = [sys.executable, "-P", "-m", f"{__package__}.{self._package}", *arguments]
            self.process.start(command, self.socket.parent, self._log, {})
        wait_until(
            f"the daemon of the {self._name} did not start",
            lambda: self.socket.exists() or self.process.state() is None,
            _DEADLINE_S,
            self.process.watch(),
        )
        self._require_running()

    def call(self, verb: str, **arguments: object) -> Any:  # noqa: ANN401 - any JSON value
        """Send a request and return the reply. Raises `ProcessError`, also if an earlier request has failed.

        A daemon that was stuck may answer again, but its node was stuck too and cannot be blamed for the effects.
        """
        if self._failure_file.exists():
            raise ProcessError(self._failure_file.read_text(encoding="utf-8"))
        try:
            return layer_rpc.call(self.socket, verb, **arguments)
        except OSError as error:
            with suppress(ProcessError):  # a dying process closes its sockets before it can be seen to have exited
                self._wait_for_exit(_EXIT_DELAY_S)
            self._require_running()
            failure = f"the daemon of the {self._name} failed: {error}"
            self._failure_file.write_text(failure, encoding="utf-8")
            raise ProcessError(failure) from error

    def stop(self, **arguments: object) -> None:
        """Ask the daemon to exit, and kill it if it does not."""
        with suppress(ProcessError, OSError):
            layer_rpc.call(self.socket, "stop", **arguments)
            self._wait_for_exit(_DEADLINE_S)
        self.process.kill(_DEADLINE_S)

    def _wait_for_exit(self, limit_s: float) -> None:
        wait_until("it did not exit", lambda: self.process.state() is None, limit_s, self.process.watch())

    def _require_running(self) -> None:
        if self.process.state() is None:
            last_line = "".join(f": {line}" for line in read_last_lines(self._log)[-1:])
            raise ProcessError(f"the daemon of the {self._name} has died{last_line}")


class FaultLayers:
    """The layers of the node in `directory`. A node has none until `install` is called."""

    def __init__(self, directory: Path, data: Path) -> None:
        """Enter the mount namespace of the disk layer, if an earlier agent has created one."""
        self._data = data
        self._launch = directory / LAUNCHER
        self._root = self._launch.parent
        self._disk = _Daemon(self._root, "disk_layer")
        self._launcher = _Daemon(self._root, "launcher")
        self._views = _Daemon(self._root, "views")
        self._proxy = _Daemon(self._root, "link_layer")
        self._clock_marker = self._root / "has-clock"
        self._baseline_file = self._root / "baseline.json"
        self._damage_file = self._root / "damage.json"
        self._last_writes = 0
        daemon = self._disk.process.state()
        if daemon is not None and os.readlink(f"/proc/{daemon.pid}/ns/mnt") != os.readlink("/proc/self/ns/mnt"):
            mounts.enter_namespace(daemon.pid)

    def install(
        self,
        has_disk: bool,
        clock: str | None,
        is_machine_shared: bool,
        is_for_image: bool,
        targets: Mapping[str, str] | None = None,
        as_init: bool = False,
    ) -> None:
        """Start the daemons. `clock` is `wall`, `monotonic` or None.

        With `is_machine_shared`, the agent and all that it starts move to a private mount namespace. With
        `is_for_image`, the programs run in other containers, into which the launcher copies the mount. It also
        mounts, at each of the `targets` there, the given directory relative to the data directory.

        Process 1 is the agent's. With `as_init`, a container's /proc/1 is its own program nevertheless, so that what
        is written to /proc/1/fd/1 reaches its log. That needs CAP_SYS_ADMIN and CAP_SYS_CHROOT.
        """
        self._root.mkdir(exist_ok=True)
        options = []
        if is_for_image:
            options.append("--any-user")
        if as_init:
            options.append("--as-init")
        if has_disk:
            if is_machine_shared and not self._disk.is_installed:
                mounts.create_private_namespace()
            self._disk.start(str(self._data), str(self._disk.socket))
            options += ["--disk-socket", str(self._disk.socket)]
            if is_for_image:
                shared = {str(self._data): ".", **(targets or {})}
                for target, name in sorted(shared.items()):
                    options += ["--share-mount", str(self._data / name), target]
        if clock is not None:
            self._clock_marker.touch()
            options += ["--clock", clock]
        self._launcher.start(str(self._root), *options)

    def install_views(self, views: Mapping[str, Sequence[tuple[str, str, bool]]]) -> None:
        """Let other containers mount the disk layer. Each has `views.Mounts`, with sources relative to the data."""
        self._disk.call("admit_viewers")
        absolute = {
            viewer: [(str(self._data / source), target, is_read_only) for source, target, is_read_only in wanted]
            for viewer, wanted in views.items()
        }
        self._views.start(str(self._root), json.dumps(absolute))

    def install_proxy(self, queue_number: int, helpers: Mapping[str, str]) -> int:
        """Start the link layer's proxy for the helper at each address, and return the port on which it listens."""
        self._root.mkdir(exist_ok=True)
        self._proxy.start(str(self._proxy.socket), str(queue_number), json.dumps(helpers))
        return int(self._proxy.call("find_port"))

    @property
    def has_proxy(self) -> bool:
        return self._proxy.is_installed

    def wrap(self, command: Sequence[str]) -> list[str]:
        """Return the command that runs this one under the layers, if there are any."""
        return [str(self._launch), *command] if self._launcher.is_installed else list(command)

    def call(self, layer: str, verb: str, arguments: Mapping[str, object]) -> object:
        """Send a request to the daemon of a layer, and return its reply."""
        daemon = {DISK: self._disk, CLOCK: self._launcher, LINK: self._proxy}[layer]
        return daemon.call(verb, **arguments)

    def sync_baseline(self) -> None:
        """Make everything on the disk durable, and count writes and syncs from here, and points from the first call."""
        self._disk.call("sync_all")
        self._disk.call("count_points", reset=not self._baseline_file.exists())
        _write_json(self._baseline_file, self._disk.call("counts"))

    def damage_disk(self, request: str, verb: str, arguments: Mapping[str, object]) -> None:
        """Have the disk lose or corrupt data, and keep its report. `request` is unique, so a retry does nothing."""
        if _read_json(self._damage_file).get("damage_id") != request:
            _write_json(self._damage_file, {"damage_id": request, "damage": self._disk.call(verb, **arguments)})

    def save_crash(self, data: CrashData, number: int, with_data: bool) -> dict[str, object]:
        """Copy the data of a node that is down, and return the last file operations and any reason for `no_data`."""

        def write_from_layer(path: Path) -> None:
            if problem := self._disk.call("write_archive", target=str(path.absolute())):
                raise OSError(problem)

        has_disk = self._disk.is_installed
        reply: dict[str, object] = self._disk.call("list_operations") if has_disk else {}
        try:
            if with_data:
                data.save(number, write_from_layer if has_disk else None)
        except OSError as error:
            return {**reply, "no_data": str(error)}
        return reply

    def measure(self) -> Iterator[Measurement]:
        """Yield the measurements of the installed layers. One that has failed yields none; see `find_problems`."""
        with suppress(ProcessError, OSError):
            if self._disk.is_installed:
                yield from self._measure_disk()
        with suppress(ProcessError):
            if self._clock_marker.exists():
                yield self._measure_clock()

    def _measure_clock(self) -> ClockShift:
        reading = self._launcher.call("read_clock")
        if (shown_ns := reading.pop("shown_ns")) is not None:
            reading["shown"] = datetime.fromtimestamp(shown_ns / 1e9, UTC).isoformat(timespec="milliseconds")
        return ClockShift(error_ns=_CLOCK_ERROR_NS, **reading)

    def _measure_disk(self) -> Iterator[Measurement]:
        baseline = _read_json(self._baseline_file)
        totals = self._disk.call("counts")
        if totals["writes"] == self._last_writes:  # the node may write only to memory mappings, which is slower to see
            totals = self._disk.call("counts", flush=True)
        self._last_writes = totals["writes"]
        counts = {name: total - baseline.get(name, 0) for name, total in totals.items()}
        faults = {name: counts[name] for name in ("delayed", "failed", "refused", "misread")}
        yield DiskCounts(**faults, held=counts["writes"], free_bytes=disk_space.free_bytes(self._data))
        yield DiskLayerState(True, counts["synced"], counts["writes_after_misread"], **_read_json(self._damage_file))

    def find_problems(self) -> list[str]:
        """Return the ways in which the layers themselves have failed."""
        try:
            if self._disk.is_installed:
                self._disk.call("counts")
            daemons = [daemon for daemon in (self._launcher, self._views, self._proxy) if daemon.is_installed]
            return [problem for daemon in daemons for problem in daemon.call("problems")]
        except ProcessError as error:
            self._abort_dead_disk()
            return [str(error)]

    def _abort_dead_disk(self) -> None:
        """Fail the requests to a disk layer that was killed. One of its threads may be stuck, and keep them waiting."""
        if self._disk.is_installed and self._disk.process.state() is None:
            abort_requests(self._data)

    def remove(self) -> None:
        """Stop the daemons and delete their files. The node's data becomes ordinary files."""
        for daemon in (self._launcher, self._views, self._proxy):
            if daemon.is_installed:
                daemon.stop()
        if self._disk.is_installed:
            self._disk.stop(export=True)
        remove_leftovers(self._root.parent)


def remove_leftovers(directory: Path) -> None:
    """Delete the files of a node's stopped daemons. Without its daemon, the store of the disk layer is useless."""
    for path in ((directory / LAUNCHER).parent, directory / "data" / STORE_NAME):
        shutil.rmtree(path, ignore_errors=True)
    CrashData(directory).remove()


def find_obstacles(layers: Sequence[str], directory: Path | None = None) -> dict[str, str]:
    """Try each of the layers in a temporary directory below this one, and return why those that fail cannot work."""
    from .launcher.probe import find_obstacle as find_launcher_obstacle  # here, because most runs need no layer

    reasons = {layer: find_launcher_obstacle(layer == CLOCK, directory) for layer in layers}
    if DISK in layers:
        reasons[DISK] = find_mount_obstacle() or reasons[DISK]
    return {layer: reason for layer, reason in reasons.items() if reason is not None}


def _read_json(path: Path) -> dict[str, Any]:
    try:
        return dict(json.loads(path.read_bytes()))
    except FileNotFoundError:
        return {}


def _write_json(path: Path, document: object) -> None:
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(document), encoding="ascii")
    temporary.replace(path)
