"""A directory on a disk with injected faults: slow or failing syncs, no space, and writes that a power loss takes.

The layer stands between the node's storage and any `Files`. While the disk is volatile, appended data is held here, in
the memory of the process, and passed down only by its sync. A new file is created below only by `sync_directory`, with
what was synced of it. So SIGKILL takes exactly what a loss of power would take, on any machine. Since a disk may also
write early, everything held is passed down when the disk stops being volatile, when a file is closed, and before
anything is read.

Appends and syncs come from two threads. The lock is held while data moves, never during a sync.
"""

import errno
import math
from collections.abc import Callable
from threading import RLock

import msgspec

from splitbrain.raft_impl.storage.files import File, Files


class DiskSetting(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How a disk is faulty. The default is a sound disk."""

    sync_delay_ms: float = 0.0
    """How much longer each sync takes."""
    sync_error: bool = False
    """Each sync fails and makes nothing durable."""
    full: bool = False
    """Each write fails and writes nothing."""
    volatile: bool = False
    """Unsynced data dies with the process."""
    torn: bool = False
    """A volatile disk has written everything but the second half of the last write."""
    corrupt: bool = False
    """The largest file has a wrong bit in its middle whenever it is read."""
    stall_at: int = 0
    """If not 0, that sync from now on never ends, be it of a file or of the directory."""


class DiskEvidence(msgspec.Struct):
    """What was done to a node's writes, over all its processes: the evidence that a fault had an effect."""

    delayed: int = 0
    """Syncs that were delayed."""
    failed: int = 0
    """Syncs that failed."""
    refused: int = 0
    """Writes that failed."""
    held: int = 0
    """Writes that were held back until their sync."""
    held_bytes: int = 0
    """How much is held back now. After a SIGKILL, at least that much is lost."""
    lost_bytes: int = 0
    """How much was held back when earlier processes died."""
    misread: int = 0
    """Reads of a file with a wrong bit."""
    problem: str | None = None
    """Why the requested setting is not in force."""
    stalled: int = 0
    """Syncs that never ended."""


class DiskFaults:
    """The faults of one disk and their evidence, for one process of a node.

    `current()` returns the setting, and is called at every use. `report()` is called after every change of `evidence`,
    before the use that caused it ends. `wait(delay_ms)` waits as long as `delay_ms()` says, which may change meanwhile.
    """

    def __init__(
        self,
        current: Callable[[], DiskSetting],
        wait: Callable[[Callable[[], float]], None],
        evidence: DiskEvidence,
        report: Callable[[], None],
    ) -> None:
        self.lock = RLock()
        self.current = current
        self._wait = wait
        self._evidence = evidence
        self._report = report
        self._syncs = 0  # since `stall_at` was set
        if evidence.held_bytes:
            evidence.lost_bytes += evidence.held_bytes
            evidence.held_bytes = 0
            report()

    def misread(self) -> None:
        """Record a read that returns a wrong bit."""
        self._evidence.misread += 1
        self._report()

    def refuse(self) -> None:
        """Record a write that failed for lack of space."""
        self._evidence.refused += 1
        self._report()

    def check_sync(self) -> None:
        """Wait if the disk is slow; then raise EIO if syncs fail."""
        with self.lock:
            setting = self.current()
            self._syncs = self._syncs + 1 if setting.stall_at else 0
            if self._syncs == setting.stall_at > 0:
                self._evidence.stalled += 1
                self._report()
            if setting.sync_delay_ms > 0:
                self._evidence.delayed += 1
                self._report()
        self._wait(self._delay_ms)
        with self.lock:
            if self.current().sync_error:
                self._evidence.failed += 1
                self._report()
                raise OSError(errno.EIO, "input/output error (injected)")

    def hold(self, size: int) -> None:
        """Record a write that is held back."""
        self._evidence.held += 1
        self._evidence.held_bytes += size
        self._report()

    def release(self, size: int) -> None:
        """Record that `size` held bytes are about to be passed down."""
        self._evidence.held_bytes -= size
        self._report()

    def _delay_ms(self) -> float:
        with self.lock:
            setting = self.current()
            return math.inf if self._syncs >= setting.stall_at > 0 else setting.sync_delay_ms


class _FaultyFile:
    """A file in up to three parts: below (`_file`), synced but without a name yet, and unsynced."""

    def __init__(self, faults: DiskFaults, name: str, file: File | None, create: Callable[[], File]) -> None:
        self.name = name
        self.closed = False
        self._faults = faults
        self._file = file
        self._create = create
        self._nameless = bytearray()
        self._unsynced = bytearray()
        self._appended = 0

    @property
    def has_name(self) -> bool:
        return self._file is not None

    def append(self, data: bytes) -> None:
        with self._faults.lock:
            setting = self._faults.current()
            if setting.full:
                self._faults.refuse()
                raise OSError(errno.ENOSPC, "no space left on device (injected)")
            self._appended += len(data)
            if not setting.volatile:
                self._put(self.write_down(), data)
                return
            if setting.torn and self._file is not None:
                half = len(data) // 2
                self._put(self.write_down(), data[:half])
                data = data[half:]
            self._faults.hold(len(data))
            self._unsynced += data

    def sync_target(self) -> Callable[[], None]:
        with self._faults.lock:
            size = self._appended
            target = self._file.sync_target() if self._file is not None and not self._unsynced else None

        def sync() -> None:
            self._faults.check_sync()
            with self._faults.lock:
                run = target if target is not None else self._pass_down(size)
            run()

        return sync

    def _pass_down(self, size: int) -> Callable[[], None]:
        """Pass down what was appended up to `size`; return what makes it durable."""
        held = len(self._unsynced)
        passed = max(0, held - (self._appended - size))
        data = bytes(self._unsynced[:passed])
        del self._unsynced[:passed]
        if self._file is None:
            self._nameless += data
            return _nothing
        if data:
            self._faults.release(passed)
            self._put(self._file, data)
        return self._file.sync_target()

    def appear(self) -> Callable[[], None]:
        """Create the file below, with everything synced; return what makes it durable."""
        if self._file is not None:
            return _nothing
        self._file = self._create()
        if self._nameless:
            self._faults.release(len(self._nameless))
            self._put(self._file, bytes(self._nameless))
            self._nameless.clear()
        return self._file.sync_target()

    def _put(self, file: File, data: bytes) -> None:
        """Append to the file below, on a disk that may really be full."""
        try:
            file.append(data)
        except OSError as error:
            if error.errno == errno.ENOSPC:
                self._faults.refuse()
            raise

    def write_down(self) -> File:
        """Pass down everything held; return the file below."""
        if self._file is None:
            self.appear()
        assert self._file is not None
        if self._unsynced:
            self._pass_down(self._appended)
        return self._file

    def close(self) -> None:
        with self._faults.lock:
            self.write_down().close()
            self.closed = True


def _with_wrong_bit(data: bytes) -> bytes:
    """Return the data with one bit flipped, in the middle."""
    middle = len(data) // 2
    return data[:middle] + bytes(byte ^ 1 for byte in data[middle : middle + 1]) + data[middle + 1 :]


def _nothing() -> None:
    """Nothing is left to sync of a file without a name."""


class FaultyFiles:
    """A wrapper that puts any `Files` on a disk that may be faulty."""

    def __init__(self, files: Files, faults: DiskFaults) -> None:
        self._files = files
        self._faults = faults
        self._open: list[_FaultyFile] = []

    def names(self) -> list[str]:
        self.write_down()
        return self._files.names()

    def read(self, name: str) -> bytes:
        with self._faults.lock:
            self.write_down()
            data = self._files.read(name)
            if not self._faults.current().corrupt or name != self._largest():
                return data
            self._faults.misread()
            return _with_wrong_bit(data)

    def _largest(self) -> str:
        return max(self._files.names(), key=lambda name: len(self._files.read(name)))

    def create(self, name: str) -> File:
        with self._faults.lock:
            if not self._faults.current().volatile:
                self.write_down()
                return self._opened(name, self._files.create(name))
            if name in [*self._files.names(), *(file.name for file in self._open if not file.has_name)]:
                raise FileExistsError(errno.EEXIST, "file exists", name)
            return self._opened(name, None)

    def open(self, name: str) -> File:
        with self._faults.lock:
            self.write_down()
            return self._opened(name, self._files.open(name))

    def truncate(self, name: str, size: int) -> None:
        self.write_down()
        self._files.truncate(name, size)

    def replace(self, name: str, data: bytes) -> None:
        with self._faults.lock:
            if self._faults.current().full:
                self._faults.refuse()
                raise OSError(errno.ENOSPC, "no space left on device (injected)")
        self._faults.check_sync()
        self._files.replace(name, data)

    def remove(self, name: str) -> None:
        self.write_down()
        self._files.remove(name)

    def sync_directory(self) -> None:
        self._faults.check_sync()
        with self._faults.lock:
            targets = [file.appear() for file in self._open if not file.closed]
        for target in targets:
            target()
        self._files.sync_directory()

    def _opened(self, name: str, file: File | None) -> _FaultyFile:
        opened = _FaultyFile(self._faults, name, file, lambda: self._files.create(name))
        self._open = [*(file for file in self._open if not file.closed), opened]
        return opened

    def write_down(self) -> None:
        """Pass down everything held."""
        with self._faults.lock:
            for file in self._open:
                if not file.closed:
                    file.write_down()
