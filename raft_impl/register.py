"""The state machine: many registers, each with a value and a version, behind client sessions.

Deterministic: the state is a function of the commands applied so far. `digest` is a hash chain over their outcomes, so
two nodes that ever disagree about an outcome have different digests from then on.
"""

from collections import ChainMap
from collections.abc import MutableMapping

from splitbrain.raft_impl.codec import CONFIGURATION_MARK, FrameError, decode_command, encode
from splitbrain.raft_impl.sessions import MAX_SESSIONS, Sessions
from splitbrain.raft_impl.trace import chain
from splitbrain.raft_impl.types import Cas, CommandOutcome, Entry, Latest, OpenSession, Read, State, Transaction, Write

Registers = MutableMapping[str, tuple[object, int]]


class Register:
    """All registers. A register that was never written holds None at version 0. Each change adds 1 to the version."""

    def __init__(self, max_sessions: int = MAX_SESSIONS) -> None:
        self.applied = 0
        self.digest = 0
        self.clock_ns = 0
        """The latest reading of the node's clock. Only a mutant looks at it, since replicas must not."""
        self._registers: dict[str, tuple[object, int]] = {}
        self._max_sessions = max_sessions
        self._sessions = Sessions(max_sessions)

    def read(self, key: str) -> tuple[object, int]:
        """Return (value, version)."""
        return self._registers.get(key, (None, 0))

    def apply(self, entry: Entry) -> CommandOutcome | None:
        """Return the outcome of the entry's command, or None if it has none. Entries arrive in order, each once."""
        self.applied = entry.index
        if not entry.data or entry.data[:1] == CONFIGURATION_MARK:
            return None
        outcome = self._execute(entry)
        self.digest = chain(self.digest, entry.index, encode(outcome))
        return outcome

    # Snapshots

    def snapshot(self) -> tuple[int, State]:
        """Return the index of the last entry applied, and a copy of the state after it. O(state).

        The node handles no messages meanwhile, even if the snapshot is then written in the background.
        """
        return self.applied, State(self.digest, dict(self._registers), self._saved_sessions())

    def restore(self, index: int, state: State) -> None:
        """Replace the state by a snapshot taken after the entry at `index`."""
        self.applied = index
        self.digest = state.digest
        self._registers = dict(state.registers)
        self._sessions = Sessions(self._max_sessions, dict(state.sessions))

    def _saved_sessions(self) -> dict[int, Latest]:
        return dict(self._sessions.latest)

    # Commands

    def _execute(self, entry: Entry) -> CommandOutcome:
        try:
            command = decode_command(entry.data)
        except FrameError:
            return CommandOutcome(error="bad_request")
        if isinstance(command, OpenSession):
            return self._sessions.open(entry.index)
        if command.session is None or command.sequence is None:
            return self._change(command)
        recalled = self._recall(command.session, command.sequence)
        if recalled is not None:
            return recalled
        outcome = self._change(command)
        self._sessions.remember(command.session, command.sequence, outcome)
        return outcome

    def _recall(self, session: int, sequence: int) -> CommandOutcome | None:
        return self._sessions.recall(session, sequence)

    def _change(self, command: Write | Cas | Transaction) -> CommandOutcome:
        if not isinstance(command, Transaction):
            return _step(self._registers, command)
        changed: dict[str, tuple[object, int]] = {}
        registers = ChainMap(changed, self._registers)
        outcomes = [_step(registers, step) for step in command.steps]
        for outcome in outcomes:
            if outcome.error is not None:
                return outcome
        self._registers.update(changed)
        return CommandOutcome([[outcome.value, outcome.version] for outcome in outcomes])


def _step(registers: Registers, command: Read | Write | Cas) -> CommandOutcome:
    """Return the outcome of one operation on one register."""
    value, version = registers.get(command.key, (None, 0))
    if isinstance(command, Read):
        return CommandOutcome(value, version)
    if isinstance(command, Write):
        new = command.value
    elif encode(value) == encode(command.old):  # 1, 1.0 and true are equal in Python, but not here
        new = command.new
    else:
        return CommandOutcome(value, version, error="mismatch")
    registers[command.key] = (new, version + 1)
    return CommandOutcome(version=version + 1)
