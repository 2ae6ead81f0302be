"""The interface through which the loop of `run.phases` plays any kind of test."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence

from splitbrain.harness.definition.layers import tests_first_start
from splitbrain.harness.environments.points import PointWatch
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.run.actors import Actors
from splitbrain.harness.run.final_phase import FinalPhase
from splitbrain.harness.run.session import Session

FinalStep = Callable[[FinalPhase], Awaitable[None]]
"""Something to do after an examination, usually a method of `FinalPhase`."""


class RoundSource(ABC):
    """The supplier of the rounds of one kind of test, on one cluster. The loop in `run.phases` calls it.

    The methods are in the order in which they are called. The defaults are for a single round on a cluster that starts
    undisturbed.
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    def prepare_start(self) -> None:
        """Tell the environment what to watch while the nodes start."""
        if tests_first_start(self._session.test):
            # This watch holds no node. It only keeps the environment from making the writes of the first start durable.
            self._session.environment.first_start_watch = PointWatch((), "")

    async def form_cluster(self) -> bool:
        """Wait until the started nodes are a healthy cluster. Return False if a fault has prevented that.

        If an undisturbed cluster does not form, nothing can be tested, and this raises `EnvironmentFailure`.
        """
        session = self._session
        if problem := await session.cluster.form(session.test.timeouts.startup_timeout):
            raise EnvironmentFailure(problem)
        return True

    async def replace_if_impossible(self, actors: Actors) -> RoundSource:
        """Return this source, or else a substitute if its rounds are not possible on the running nodes."""
        return self

    @abstractmethod
    async def play_round(self, actors: Actors) -> None:
        """Run the main phase of the next round: the workload, under all faults except the lasting faults."""

    @abstractmethod
    def reads_keys_again(self, final_phase: FinalPhase) -> bool:
        """Return whether the closing steps will read this round's keys, whose damage an update would hide."""

    def list_steps_after_round(self) -> Sequence[FinalStep]:
        """Return what follows the examination of each round."""
        return ()

    def needs_another_round(self) -> bool:
        return False

    def close(self) -> None:  # noqa: B027 - most sources hold nothing
        """Release what the rounds have needed."""

    @abstractmethod
    def list_closing_steps(self, final_phase: FinalPhase) -> Sequence[FinalStep]:
        """Return what follows the last round. The order of these steps is part of the history of a seed."""

    async def find_successor(self, actors: Actors) -> RoundSource | None:
        """Return a source of further rounds, if the rounds so far have turned out to test nothing."""
        return None
