"""What the harness keeps on an adapter during a run, for code that is given only the adapter."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Any, Protocol

from splitbrain.harness.clients.base import Blocking

if TYPE_CHECKING:
    from concurrent.futures import Future

    from splitbrain.harness.clients.threads import ClientLoops


@dataclass
class Answers:
    """All that an adapter has given its nodes. It may draw a new password each time that it is asked."""

    variables: set[tuple[str, str]] = field(default_factory=set)
    files: set[tuple[str, str]] = field(default_factory=set)
    commands: set[tuple[str, ...]] = field(default_factory=set)

    def __len__(self) -> int:
        return len(self.variables) + len(self.files) + len(self.commands)

    def note(self, method: str, answer: object) -> None:
        """Note the answer of one of the adapter's methods, which may be malformed."""
        if method in ("variables", "files") and isinstance(answer, Mapping):
            pairs = self.variables if method == "variables" else self.files
            pairs.update((str(name), str(text)) for name, text in answer.items())
        elif method.endswith(("command", "commands")):
            self._note_commands(answer)

    def _note_commands(self, answer: object) -> None:
        """Note a command, or the commands in a list or in a mapping from roles."""
        if isinstance(answer, Mapping):
            answer = list(answer.values())
        if isinstance(answer, list | tuple):
            self.commands.add(tuple(word for word in answer if isinstance(word, str)))
            for item in answer:
                self._note_commands(item)


@dataclass
class RunState:
    """The harness's own state for one instance of an adapter."""

    seed: int | str = 0
    """Decides the random choices of real environments, and of the built-in adapters."""
    client_loops: ClientLoops | None = None
    """The event loops of the adapter's Python clients, once it has had any."""
    late_member_calls: list[Future[Any]] = field(default_factory=list)
    """The calls of `add_member` and `remove_member` that have timed out, and may still be running."""
    answers: Answers = field(default_factory=Answers)


class HasRunState(Protocol):
    @property
    def _splitbrain_state(self) -> RunState: ...


def get_run_state(system: HasRunState) -> RunState:
    return system._splitbrain_state


def create_random(system: HasRunState, stream: str) -> Random:
    """Return a generator that depends only on the seed of the adapter's run and on the name of the stream."""
    return Random(f"{get_run_state(system).seed}/{stream}")


def find_loops(system: HasRunState) -> ClientLoops:
    """Return the event loops on which the adapter's clients execute their coroutines. The first call creates them."""
    from splitbrain.harness.clients.threads import ClientLoops  # simulated runs need no asyncio

    state = get_run_state(system)
    if state.client_loops is None:
        state.client_loops = ClientLoops()
    return state.client_loops


async def finish_clients(system: HasRunState, timeout_s: float) -> Blocking:
    """Wait for the adapter's clients to close, and return which of their methods blocked the event loop."""
    loops = get_run_state(system).client_loops
    if loops is None:
        return Blocking()
    await loops.finish(timeout_s)
    return Blocking(loops.blocking, loops.are_apart)
