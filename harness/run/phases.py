"""The phases of a run, in order. Start reading the harness here.

The phases record a history and observations, and decide nothing. Afterwards `run.runner` has both judged, and saves the
results.
"""

from __future__ import annotations

from contextlib import closing

from splitbrain.harness.run.actors import create_actors
from splitbrain.harness.run.final_phase import FinalPhase
from splitbrain.harness.run.first_start import prepare_first_start
from splitbrain.harness.run.lifecycle import Teardown, abort_on_failure, collect_observations, form_cluster, start_nodes
from splitbrain.harness.run.main_phase import run_main_phase
from splitbrain.harness.run.round_loop import try_rounds
from splitbrain.harness.run.session import Session


async def run_phases(session: Session) -> None:
    """Start a cluster, work on it under faults, see whether it recovers, and remove it whatever happens."""
    first_start = prepare_first_start(session)
    async with Teardown(session), abort_on_failure(session):
        await start_nodes(session)
        if not await form_cluster(session, first_start):
            await collect_observations(session, workers=())
            return

        actors = await create_actors(session)
        final_phase = FinalPhase(session, actors)
        with closing(actors.nemesis):
            # Scenarios and most profiles of `explore` repeat the phases below in short rounds instead.
            has_played_rounds = await try_rounds(session, actors, final_phase, first_start)
            if not has_played_rounds:
                await run_main_phase(session, actors)
                await final_phase.run_lasting_faults()
                await final_phase.heal_and_read()
                await final_phase.run_closing_faults()
                await final_phase.watch_restarted_nodes()
                actors.nemesis.close()
                await final_phase.run_custom_checks()
        await collect_observations(session, actors.workers)
