"""Turn an artefact into the test that replays it.

In a replay, the simulator repeats a run exactly from its definition, so the digests must be equal. Timing on real nodes
is never the same twice, so there the recorded fault schedule is injected again, as many times as requested.

`harness.commands.replays` runs the tests and prints the output.
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.checks.wanted import format_without_shape
from splitbrain.harness.definition.builder import fix_tuning, with_scenario, with_schedule
from splitbrain.harness.definition.options import OPTIONS
from splitbrain.harness.definition.revisions import CURRENT
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.failures.signature import Signature
from splitbrain.harness.run.wrapper import WRAPPERS
from splitbrain.harness.stored_runs.artefact import Artefact
from splitbrain.harness.version import VERSION


def is_exact_replay(artefact: Artefact, environment: str) -> bool:
    """Return whether a replay in that environment repeats the run exactly, not just its faults."""
    return environment == artefact.definition.environment and follows_seed(environment)


def follows_seed(environment: str) -> bool:
    """Return whether the seed decides everything that happens in a run in that environment."""
    return environment == SimEnvironment.name or environment in WRAPPERS


def look_for_failure(test: Test, failure: Signature | None) -> Test:
    """Return a test that continues past other failures, so that a frequent bug does not hide the recorded one."""
    if failure is None or test.look_for == str(failure):  # `shrink --same shape` has asked for the shape too
        return test
    return msgspec.structs.replace(test, look_for=format_without_shape(failure))


def build_replay_test(artefact: Artefact, environment: str, number: int, aim_anew: bool = False) -> Test:
    """Return the test for replay `number`, counted from 0.

    Where the seed decides the run, it is the recorded one plus `number`. Unless `is_exact_replay` holds, faults
    follow the recorded schedule, and with `aim_anew` a fault that targeted the leader hits the current leader instead
    of the recorded node. A scenario is played again instead. In another environment, the options that only some
    environments have are reset. A replay that need not match the recorded digest looks for the recorded failure.
    """
    seed = artefact.seed + (number if follows_seed(environment) else 0)
    test = msgspec.structs.replace(artefact.definition, seed=seed, version=VERSION, behaviour_revision=CURRENT)
    is_exact = is_exact_replay(artefact, environment)
    must_match_digest = is_exact and number == 0 and artefact.digest is not None
    if not must_match_digest:
        test = look_for_failure(test, artefact.failure)
    if is_exact:
        return test
    if environment in WRAPPERS:
        test = msgspec.structs.replace(test, tuning=fix_tuning(artefact.definition).tuning)
    schedule = tuple(
        msgspec.structs.replace(window, resolved=None if aim_anew else window.resolved) for window in artefact.schedule
    )
    if environment != test.environment:
        lacked = [name for name, option in OPTIONS.items() if option.environments]
        if {environment, test.environment} & {*WRAPPERS}:  # a wrapper runs the same test
            lacked = [name for name in lacked if environment not in OPTIONS[name].environments]
        defaults = {name: OPTIONS[name].default for name in lacked}
        test = msgspec.structs.replace(test, environment=environment, **defaults)
    if artefact.scenario:
        return with_scenario(test, artefact.scenario)
    return test if test.scenario else with_schedule(test, schedule)
