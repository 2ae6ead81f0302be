"""Find the files outside a node's data directory that hold its data, and that a power failure therefore spares.

Logs and temporary files change with every update too. But only data is read back after a restart. So there are three
steps: `mark` while the node serves, `watch` the files that have changed since once it is down, and `find` the watched
files that it reads when it is up again.

The search covers the node's directory, its open files, the paths in its commands, variables and `files`, its private
/tmp in `local`, and its whole container in `docker`. It misses data in any other place.
"""

from __future__ import annotations

import mmap
import os
import re
import stat
import struct
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from . import libc
from .deadline import Deadline
from .processes.procfs import list_foreign_pids, list_mapped_files, list_written_files

_NOT_DATA = (
    r"(?i)^/(dev|proc|sys|run|var/log|bin|sbin|lib\w*|usr/(local/)?(bin|sbin|lib\w*|share|include))(/|$)"
    r"|/(hsperfdata_[^/]*|__pycache__)(/|$)"
    r"|[/._-](pid|lock|lck|tmp|temp|conf|cfg|shm(\.\w+)?)$"
)
"""Paths such as /usr/lib/libc.so, /app/__pycache__ or /srv/db.pid are not data, even if they are read back."""
_OF_THE_HARNESS = (
    r"data|\.(layers|commands|roles|copies|crashes|times|log-search)|(other-logs|log-times)\.json"
    r"|(node|agent|fatal-lines)\.log|trace\.jsonl|ends(\.\w+)?|faketime"
    r"|(changed|clock|disk|killed|memory|packets)\.json(\.\w+)*"
)
"""The entries of a node's directory that are left out, such as .layers, node.log or clock.json."""
_SHARED = r"/(tmp|var(/tmp|/lib)?|home(/[^/]+)?|root|opt|srv|mnt|etc|usr(/local)?)?"
"""Directories in which other programs have their files too, such as /, /var/lib or /home/alice."""

_MAX_ENTRIES = 20_000
_MAX_FILES = 64
_SAMPLE_SIZE = 1 << 18
_MIN_COMPARED_SIZE = 512
"""Smaller files may be alike even if they were written from scratch."""
_ACCESS = 0x1
_MODIFY = 0x2
_CLOSE_WRITE = 0x8
_EVENT = struct.Struct("=iI8x")  # the watch and the kind; events of files have no name
_RESTART_TIMEOUT_S = 30.0
_RESTART_POLL_S = 0.001
_CLOCK_OF_FILES = 5  # CLOCK_REALTIME_COARSE


class _Place(NamedTuple):
    """The entries of a directory whose names match a pattern. The descriptor reaches it even in a dead container."""

    path: Path
    descriptor: int
    pattern: str


@dataclass(slots=True)
class _WatchedFile:
    """A file as it was when the node went down. The descriptor reaches it even if the node replaces it."""

    path: str
    descriptor: int
    sample: bytes
    modified_ns: int
    accessed_ns: int | None
    """None in a container's root file system, where a write may count as an access too."""
    events: int = 0
    """The kinds of events up to the first read."""

    def may_be_read(self) -> bool:
        """Return whether it was read, though not provably before it was changed, and is no scratch file."""
        now = os.fstat(self.descriptor)
        is_read = bool(self.events & _ACCESS) or self.accessed_ns not in (None, now.st_atime_ns)  # as `mmap` does
        is_small = len(self.sample) < _MIN_COMPARED_SIZE and now.st_mtime_ns != self.modified_ns
        is_preallocated = self.sample.endswith(b"\0")
        is_rewritten = self.events == _MODIFY | _CLOSE_WRITE | _ACCESS and not is_preallocated
        return is_read and not is_small and not is_rewritten


class StrayData:
    """The search on one node. `list_pids` returns the node's processes, unless they have their own container."""

    def __init__(self, directory: Path, list_pids: Callable[[], Sequence[int]]) -> None:
        self._directory = directory.resolve()
        self._list_pids = list_pids
        self._resources = ExitStack()
        self._is_in_container = False
        self._places: list[_Place] = []
        self._ignored: Collection[str] = ()
        self._marked_ns = self._inotify = 0
        self._mapped: dict[str, bytes] = {}
        """A sample of each mapped file, since a store into a page that is dirty already changes no time."""
        self._watched: dict[int, _WatchedFile] = {}
        self._found: set[str] = set()
        self._root_device: int | None = None
        """That of the node's own container, if it has one. Each start mounts it again, so watches do not last."""
        self._root_resources = ExitStack()
        self._lock = threading.Lock()
        self._follower = ExitStack()
        self._created_ns = time.clock_gettime_ns(_CLOCK_OF_FILES)

    def mark(self, named: Sequence[str], private: str | None, logs: Sequence[str]) -> None:
        """Note the time, and the places where the running node may write.

        These are its directory, its open files, the paths that are `named` in its configuration, and a directory that
        is `private` to it. The `logs` are left out, because the harness reads them.
        """
        self.close()
        self._root_device = None
        self._ignored = {os.path.normpath(self._directory / name) for name in logs}
        self._is_in_container = private == "/"
        self._add_place("", str(self._directory))
        pids = self._find_pids()
        for pid in pids:
            with suppress(OSError), _act_as_owner(pid):  # it has just exited, or is out of reach
                self._add_places_of(pid, named if pid == pids[0] else (), private)
        if not pids:
            for path in named:
                self._add_named_place("", path)
        self._marked_ns = time.clock_gettime_ns(_CLOCK_OF_FILES)

    def watch(self, is_up: bool = False) -> bool:
        """Watch the files that have changed since `mark`, and return whether there are any.

        If the node `is_up`, the call must be repeated once it is down.
        """
        self._follower.close()
        self._watched.clear()
        changed = {
            path: (status.st_mtime_ns, route)
            for place in self._places
            for path, route, status in self._walk(place)
            if status.st_size and (status.st_mtime_ns >= self._marked_ns or path in self._mapped)
        }
        if is_up and self._root_device is not None:  # the files in a container's root can be watched only once
            return bool(changed)
        self._places = [place for place in self._places if not self._is_in_root(place.descriptor)]
        in_root: list[_WatchedFile] = []
        with suppress(OSError), self._root_resources:  # the user may have used up all instances of inotify
            if changed:
                self._inotify = libc.call("inotify_init1", os.O_NONBLOCK | os.O_CLOEXEC)
                self._resources.callback(os.close, self._inotify)
            for path in sorted(changed, key=changed.__getitem__, reverse=True)[:_MAX_FILES]:
                with suppress(OSError):
                    file = self._open_file(path, changed[path][1])
                    if file.modified_ns < self._marked_ns and file.sample == self._mapped.get(path):
                        continue
                    if self._is_in_root(file.descriptor):
                        in_root.append(file)
                    else:
                        self._add_watch(file)
        if in_root:
            is_closed = threading.Event()
            thread = threading.Thread(target=self._follow_restart, args=(in_root, is_closed), daemon=True)
            thread.start()
            self._follower.callback(thread.join)
            self._follower.callback(is_closed.set)
        return bool(self._watched or in_root)

    def find(self) -> list[str]:
        """Return the paths of all watched files that the node has read back so far. Call it often after a restart."""
        with self._lock:
            self._read_events()
            self._compare_contents()
        return sorted(self._found)

    def list_written(self, candidates: Sequence[str]) -> dict[str, list[str]]:
        """After `mark`, return the fields of `WrittenFiles`. Unlike `watch`, this includes the node's first start."""
        changed = {
            path
            for place in self._places
            for path, _, status in self._walk(place)
            if status.st_mtime_ns >= self._created_ns
        }
        opened: set[str] = set()
        directories: set[str] = set()
        candidates = list(filter(self._may_be_data, candidates))
        for pid in self._find_pids():
            with suppress(OSError), _act_as_owner(pid):
                opened |= list_written_files(pid) | list_mapped_files(pid)
                directories.update(path for path in candidates if os.path.isdir(f"/proc/{pid}/root{path}"))
        fields = {"changed": changed, "open": opened & changed, "directories": directories}
        return {name: sorted(filter(str.isprintable, paths)) for name, paths in fields.items()}

    def close(self) -> None:
        """Stop watching, and release all descriptors."""
        self._follower.close()
        self.find()
        self._resources.close()
        self._root_resources.close()
        self._places = []
        self._mapped = {}
        self._watched = {}

    def _read_events(self) -> None:
        """Find the files that were read before they were changed."""
        with suppress(BlockingIOError):
            while self._watched:
                for watch, event in _EVENT.iter_unpack(os.read(self._inotify, 4096 * _EVENT.size)):
                    if (file := self._watched.get(watch)) is not None and not file.events & _ACCESS:
                        file.events |= event if file.events or event != _CLOSE_WRITE else 0
                        if file.events == _ACCESS:
                            self._found.add(self._watched.pop(watch).path)

    def _compare_contents(self) -> None:
        """Judge the other files that are in use. They may have been preallocated, or started from scratch."""
        mapped = self._list_mapped() if self._watched else ()
        for watch, file in list(self._watched.items()):
            if file.path in mapped or file.may_be_read():
                del self._watched[watch]
                if _is_mostly_kept(file.sample, _read_sample(file.descriptor)):
                    self._found.add(file.path)

    def _may_be_data(self, path: str) -> bool:
        if any(f"{path}/".startswith(f"{ignored}/") for ignored in self._ignored):
            return False
        inside = f"{self._directory}/"
        if path.startswith(inside):
            relative = path.removeprefix(inside)
            return not (re.fullmatch(_OF_THE_HARNESS, relative.split("/")[0]) or re.search(_NOT_DATA, f"./{relative}"))
        return bool(re.fullmatch(_SHARED, path)) or not re.search(_NOT_DATA, path)

    def _find_pids(self) -> Sequence[int]:
        return self._list_pids() or (list_foreign_pids() if self._is_in_container else ())

    def _add_places_of(self, pid: int, named: Iterable[str], private: str | None) -> None:
        root = f"/proc/{pid}/root"
        mapped = list_mapped_files(pid)
        self._root_device = None if self._list_pids() else os.stat(root).st_dev
        for path in {*list_written_files(pid), *mapped, *named}:
            self._add_named_place(root, path)
        if private:
            for path in _list_mounts(pid, private):
                self._add_place(root, path)
        for path in filter(self._may_be_data, mapped - self._mapped.keys()):
            with suppress(OSError), open(root + path, "rb", opener=_open_quietly) as file:
                self._mapped[path] = _read_sample(file.fileno())

    def _add_named_place(self, root: str, path: str) -> None:
        if not re.fullmatch(_SHARED, path):
            self._add_place(root, path)

    def _add_place(self, root: str, path: str) -> None:
        """Add a directory, or else the files that are named like the path: `db` stands for `db-wal` and `db.1` too."""
        is_own = path == str(self._directory)
        if not is_own and (path.startswith(f"{self._directory}/") or not self._may_be_data(path)):
            return
        parent, name = (path, "") if os.path.isdir(root + path) else os.path.split(path)
        pattern = re.escape(name) + (r"([\W_].*)?" if name[-1:].isalnum() else ".*")
        with suppress(OSError):
            descriptor = os.open(root + parent, os.O_PATH | os.O_DIRECTORY)
            place = _Place(Path(os.readlink(f"/proc/self/fd/{descriptor}")), descriptor, pattern)
            if any((other.path, other.pattern) == (place.path, pattern) for other in self._places):
                os.close(descriptor)
            else:
                self._keep_open(descriptor)
                self._places.append(place)

    def _walk(self, place: _Place) -> Iterator[tuple[str, str, os.stat_result]]:
        """Yield the regular files of one file system, each with its path for the node and one for this process."""
        pending = deque([(place.path, f"/proc/self/fd/{place.descriptor}", place.pattern)])
        device = os.fstat(place.descriptor).st_dev
        count = 0
        while pending and count < _MAX_ENTRIES:
            directory, route, pattern = pending.popleft()
            names = []
            with suppress(OSError):
                names = os.listdir(route)
            if directory != self._directory and {"data", "node.log"} <= {*names}:  # that of another node
                continue
            count += len(names)
            for name in names:
                if not re.fullmatch(pattern, name, re.DOTALL):
                    continue
                path = str(directory / name)
                if self._may_be_data(path):
                    with suppress(OSError):
                        status = os.lstat(f"{route}/{name}")
                        if stat.S_ISREG(status.st_mode):
                            yield path, f"{route}/{name}", status
                        elif stat.S_ISDIR(status.st_mode) and status.st_dev == device:
                            pending.append((directory / name, f"{route}/{name}", ".*"))

    def _is_in_root(self, descriptor: int) -> bool:
        return os.fstat(descriptor).st_dev == self._root_device

    def _keep_open(self, descriptor: int) -> None:
        resources = self._root_resources if self._is_in_root(descriptor) else self._resources
        resources.callback(os.close, descriptor)

    def _open_file(self, path: str, route: str) -> _WatchedFile:
        descriptor = _open_quietly(route, os.O_RDONLY)
        self._keep_open(descriptor)
        status = os.fstat(descriptor)
        is_overlay = self._is_in_container and status.st_dev in (self._root_device, os.stat("/").st_dev)
        accessed_ns = None if is_overlay else status.st_atime_ns
        return _WatchedFile(path, descriptor, _read_sample(descriptor), status.st_mtime_ns, accessed_ns)

    def _add_watch(self, file: _WatchedFile) -> None:
        route = b"/proc/self/fd/%d" % file.descriptor
        events = _ACCESS | _MODIFY | _CLOSE_WRITE
        with self._lock:
            self._watched[libc.call("inotify_add_watch", self._inotify, route, events)] = file

    def _follow_restart(self, files: Sequence[_WatchedFile], is_closed: threading.Event) -> None:
        """Watch the files in the node's next container, while the launcher is still starting the program."""
        deadline = Deadline(_RESTART_TIMEOUT_S)
        while not deadline.has_passed() and not is_closed.wait(_RESTART_POLL_S):
            for pid in list_foreign_pids():
                with suppress(OSError), _act_as_owner(pid):
                    os.stat(f"/proc/{pid}/root{self._directory}")  # or it is not yet in its container
                    for file in files:
                        with suppress(OSError):
                            file.descriptor = os.open(f"/proc/{pid}/root{file.path}", os.O_RDONLY | os.O_NONBLOCK)
                            self._resources.callback(os.close, file.descriptor)
                            self._add_watch(file)
                    return

    def _list_mapped(self) -> set[str]:
        paths: set[str] = set()
        for pid in self._find_pids():
            with suppress(OSError), _act_as_owner(pid):
                paths.update(list_mapped_files(pid))
        return paths


@contextmanager
def _act_as_owner(pid: int) -> Iterator[None]:
    """Without CAP_SYS_PTRACE, even root can look into a process only with the ids of its user."""
    owner = os.stat(f"/proc/{pid}")
    with ExitStack() as restore:
        if not os.access(f"/proc/{pid}/root", os.F_OK):
            restore.callback(libc.call, "setfsgid", libc.call("setfsgid", owner.st_gid))
            restore.callback(libc.call, "setfsuid", libc.call("setfsuid", owner.st_uid))
        yield


def _list_mounts(pid: int, directory: str) -> Iterable[str]:
    """Return the directory. The root of a container comes with its volumes, but /tmp not with what it is shown."""
    lines = Path(f"/proc/{pid}/mountinfo").read_text(errors="replace").splitlines() if directory == "/" else ()
    return [directory, *(line.split()[4] for line in lines)]


def _open_quietly(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOATIME | os.O_NONBLOCK)


def _read_sample(descriptor: int) -> bytes:
    """Return the start of a file. It is mapped, since the agent of another node would take a `read` for its node's."""
    with suppress(OSError, ValueError), open(os.memfd_create("sample"), "w+b", buffering=0) as copy:
        with mmap.mmap(descriptor, min(os.fstat(descriptor).st_size, _SAMPLE_SIZE), prot=mmap.PROT_READ) as mapping:
            copy.write(mapping)  # if the file shrinks meanwhile, the kernel gets an error where we would get SIGBUS
        return os.pread(copy.fileno(), _SAMPLE_SIZE, 0)
    return b""


def _is_mostly_kept(old: bytes, new: bytes) -> bool:
    """Return whether most of the bytes other than zero are the same."""
    return 2 * sum(1 for was, now in zip(old, new, strict=False) if was and was == now) > len(old) - old.count(0)
