"""The phases of a run, in order. Start reading the package `harness` here.

Every test is a series of *rounds*. In a round, clients work while faults are injected, the faults are healed, and the
cluster is *examined*: `run.recovery` decides whether it has recovered. Random faults and schedules are a single round.
A `RoundSource` supplies what differs between the kinds of test (`run.rounds`). A test that crashes first starts needs a
new cluster for each crash, so `run.runner` then repeats all phases (`run.series`).

The phases record a history, and *observations*: what the history does not show, such as the exits of nodes and the
result of each examination. Afterwards, `run.runner` derives the verdict from both.
"""

from __future__ import annotations

from contextlib import closing

from splitbrain.harness.definition.layers import tests_first_start
from splitbrain.harness.run.actors import Actors, create_actors, probe_undisturbed_cluster
from splitbrain.harness.run.copies import select_closing_faults
from splitbrain.harness.run.final_phase import FinalPhase
from splitbrain.harness.run.lifecycle import (
    Teardown,
    abort_on_failure,
    collect_observations,
    prepare_forming,
    start_nodes,
    watch_cluster,
)
from splitbrain.harness.run.preload import preload_keys
from splitbrain.harness.run.rounds.source import RoundSource
from splitbrain.harness.run.session import Session


async def run_phases(session: Session, source: RoundSource) -> None:
    """Start a cluster, play the rounds on it, and remove it whatever happens."""
    source.prepare_start()
    async with Teardown(session), abort_on_failure(session):
        await start_nodes(session)
        prepare_forming(session)
        if not await source.form_cluster():  # a test of first starts injects its crash in here
            # That crash has kept the cluster from forming, which the checks will report.
            await collect_observations(session, workers=())
            return
        await watch_cluster(session)

        actors = await create_actors(session)
        final_phase = FinalPhase(session, actors, await select_closing_faults(session))
        with closing(actors.nemesis):
            # A test of the first start may need the very first update, so its source decides when to probe.
            if not tests_first_start(session.test):
                await probe_undisturbed_cluster(session, actors)
            await preload_keys(session, actors)
            session.note_beginning()

            # Random faults replace episodes of `explore` that are impossible, or follow episodes that tested nothing.
            source = await source.replace_if_impossible(actors)
            await _play_rounds(session, source, actors, final_phase)
            if successor := await source.find_successor(actors):
                session.begin_next_round()
                await _play_rounds(session, successor, actors, final_phase)
        await collect_observations(session, actors.workers)


async def _play_rounds(session: Session, source: RoundSource, actors: Actors, final_phase: FinalPhase) -> None:
    """Play rounds until a round fails or the source has no more, and then run the source's closing steps."""
    with closing(source):
        while True:
            await source.play_round(actors)  # clients work while the nemesis injects faults
            await final_phase.examine_under_lasting_faults()
            await final_phase.heal()
            await final_phase.examine(spares_old_keys=source.reads_keys_again(final_phase))
            await final_phase.repeat_failed_faults(spares_old_keys=source.reads_keys_again(final_phase))
            for step in source.list_steps_after_round():  # such as a check of the history so far
                await step(final_phase)
            if not source.needs_another_round():
                break
            session.begin_next_round()

    for step in source.list_closing_steps(final_phase):  # such as one more restart, or reading every node's copy
        await step(final_phase)
    await final_phase.examine_spared_keys()
