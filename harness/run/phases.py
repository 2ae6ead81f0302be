"""The phases of a run, in order. Start reading the harness here.

    set up          start the nodes, and wait until they form a healthy cluster
    survey          probe which kinds of operation each node serves
    preload         write many keys, if the test asks for that
    main phase      run the workload and the nemesis until the time limit
    lasting faults  if some faults are to stay active, see whether the cluster serves every key despite them
    heal and read   end all faults, wait until the cluster is healthy, read every key, and audit it (`run.recovery`)
    closing faults  if the test has restarts, restart once more and read again
    last reads      read all preloaded keys, and wait in full for eventual consistency
    late exits      read again if a node that was restarted exits soon afterwards
    custom checks   run the adapter's own checks, while the nodes are still there
    tear down       fetch the logs, and remove the nodes

The phases record a history, and *observations*: what the history does not show, such as the exits of nodes. Afterwards,
`run.runner` derives the verdict from both.
"""

from __future__ import annotations

from contextlib import closing

from splitbrain.harness.run.actors import create_actors, probe_undisturbed_cluster
from splitbrain.harness.run.final_phase import FinalPhase
from splitbrain.harness.run.lifecycle import Teardown, abort_on_failure, collect_observations, form_cluster, start_nodes
from splitbrain.harness.run.preload import preload_keys
from splitbrain.harness.run.rounds.first_start import prepare_first_start
from splitbrain.harness.run.rounds.scripted import try_rounds
from splitbrain.harness.run.rounds.timed import run_main_phase
from splitbrain.harness.run.session import Session


async def run_phases(session: Session) -> None:
    """Start a cluster, work on it under faults, see whether it recovers, and remove it whatever happens."""
    first_start = prepare_first_start(session)  # None, unless a node is to crash before the cluster has formed
    async with Teardown(session), abort_on_failure(session):
        await start_nodes(session)
        if not await form_cluster(session, first_start):
            # That crash has kept the cluster from forming, which the checks will report.
            await collect_observations(session, workers=())
            return

        actors = await create_actors(session)
        final_phase = FinalPhase(session, actors)
        with closing(actors.nemesis):
            # A test of the first start may need the very first update, so it has its survey later.
            if not session.test.tests_first_start:
                await probe_undisturbed_cluster(session, actors)
            await preload_keys(session, actors)
            session.note_beginning()
            # Scenarios and most profiles play short rounds. The block below is for tests that have none, or give up.
            is_tested = await try_rounds(session, actors, final_phase, first_start)
            if not is_tested:
                await run_main_phase(session, actors)
                await final_phase.examine_under_lasting_faults()
                await final_phase.heal()
                await final_phase.examine()
                await final_phase.restart_and_examine()
                await final_phase.examine_deferred_keys()
                await final_phase.examine_after_late_exits()
                actors.nemesis.close()  # no late fault may disturb the checks
                await final_phase.run_custom_checks()
                await final_phase.run_closing_audit()
        await collect_observations(session, actors.workers)
