"""Build the test for a replay from the recorded one.

The simulator repeats a run exactly from its definition, so the digests must be equal. Timing on real nodes is never the
same twice, so there the recorded fault schedule is injected again, as many times as requested.

`harness.commands.replay` runs the tests and prints the output.
"""

from __future__ import annotations

import msgspec

from splitbrain.harness.define_test import with_schedule
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.options import OPTIONS
from splitbrain.harness.run.replay_artefact import Artefact
from splitbrain.harness.test import Test
from splitbrain.harness.version import VERSION


def is_exact_replay(artefact: Artefact, environment: str) -> bool:
    """Return whether a replay in that environment repeats the run exactly, not just its faults."""
    return environment == artefact.definition.environment == SimEnvironment.name


def build_replay_test(artefact: Artefact, environment: str, number: int, aim_anew: bool = False) -> Test:
    """Return the test for replay `number`, counted from 0.

    In the simulator, replay `number` uses the recorded seed plus `number`. Unless `is_exact_replay` holds, faults
    follow the recorded schedule, and with `aim_anew` a fault that targeted the leader hits the current leader instead
    of the recorded node. A scenario is played again instead. In another environment, the options that only some
    environments have are reset.
    """
    seed = artefact.seed + (number if environment == SimEnvironment.name else 0)
    test = msgspec.structs.replace(artefact.definition, seed=seed, version=VERSION)
    if is_exact_replay(artefact, environment):
        return test
    schedule = tuple(
        msgspec.structs.replace(window, resolved=None if aim_anew else window.resolved) for window in artefact.schedule
    )
    if environment != test.environment:
        defaults = {name: option.default for name, option in OPTIONS.items() if option.environments}
        test = msgspec.structs.replace(test, environment=environment, **defaults)
    return test if test.scenario else with_schedule(test, schedule)
