"""Keep the sweep of each system in the store, so that the runs of a campaign and of later nights continue it."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.explore.sweep import Sweep
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import save

DIRECTORY = ".points"


def name_subject(*subject: object) -> str:
    """Return the name of the sweep of a subject: all that decides which points there are, and what they do."""
    return hashlib.sha256(repr(subject).encode()).hexdigest()[:16]


def read_sweeps(store: Path) -> dict[str, Sweep]:
    """Return the store's sweeps that can be read, by name."""
    sweeps = {}
    for path in (store / DIRECTORY).glob("*.json"):
        with suppress(BadRecord):
            sweeps[path.stem] = untrusted.load(untrusted.require_inside(store, path), Sweep)
    return sweeps


def merge_sweeps(store: Path, sweeps: Mapping[str, Sweep]) -> None:
    """Add the sweeps of another store, such as that of a worker or a shard."""
    for name, other in sweeps.items():
        if not re.fullmatch("[0-9a-f]{16}", name):  # the name becomes a path, and must be one from `name_subject`
            continue
        with Memory(store, name, lambda message, advice: None).open() as sweep:
            sweep.merge(other)


class Memory:
    """The file of one sweep. A simulated run must follow from its seed, so its sweep `is_kept` in no file."""

    def __init__(self, store: Path, name: str, warn: Callable[[str, str], None], is_kept: bool = True) -> None:
        self.is_kept = is_kept
        self._path = store / DIRECTORY / f"{name}.json"
        self._warn = warn
        self._sweep = Sweep()
        self._is_usable = is_kept

    @contextmanager
    def open(self) -> Iterator[Sweep]:
        """Yield the sweep, and save it afterwards. Other runs wait meanwhile.

        If the file cannot be used, the run says so and continues with what it knows.
        """
        with ExitStack() as stack:
            with self._tolerate_errors():
                self._load(stack)
            yield self._sweep
            with self._tolerate_errors():
                if self._is_usable:
                    save(self._path, self._sweep)

    def read(self) -> Sweep:
        """Return the sweep. Unlike `open`, this creates no file."""
        if os.path.lexists(self._path):
            with ExitStack() as stack, self._tolerate_errors():
                self._load(stack)
        return self._sweep

    def _load(self, stack: ExitStack) -> None:
        """Lock the directory of the sweeps until the stack is closed, and read the file if it exists."""
        if self._is_usable:
            import fcntl  # only real nodes keep a sweep, and they need Linux

            self._path.parent.mkdir(parents=True, exist_ok=True)
            directory = os.open(self._path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
            stack.callback(os.close, directory)
            fcntl.flock(directory, fcntl.LOCK_EX)
            if os.path.lexists(self._path):
                self._sweep = untrusted.load(self._path, Sweep)

    @contextmanager
    def _tolerate_errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, BadRecord, EnvironmentFailure) as error:
            self._is_usable = False
            self._warn(f"crash points are not remembered: {error}", f"repair or delete {self._path}")
