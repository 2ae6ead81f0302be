"""Faults reach programs that know nothing of the harness, in every environment with real nodes."""

from __future__ import annotations

import pytest

from splitbrain.harness.environments.base import Grudge
from support.machines.environment_setup import NODES, REAL, RealGround
from support.machines.scenario_cluster import Stage, isolated
from support.toys.gossip import Gossip, heard_by


@pytest.mark.parametrize("ground", REAL, indirect=True)
def test_a_program_that_binds_no_address_is_cut_off_like_any_other(ground: RealGround) -> None:
    environment = ground.make(Gossip())
    stage = Stage(environment, ground.system, ground)

    async def hear_all_but(grudge: Grudge) -> None:
        addresses = await ground.addresses()

        async def as_wanted() -> bool:
            answers = [await heard_by(environment, node) for node in NODES]
            peers = [{addresses[peer] for peer in NODES if peer not in {node, *grudge.get(node, ())}} for node in NODES]
            return answers == peers

        await stage.eventually(f"the program hears all that {grudge} lets through", as_wanted)

    async def main() -> None:
        try:
            await environment.setup()
            await hear_all_but({})
            await environment.cut(isolated("n2"))
            await hear_all_but(isolated("n2"))
            for node in NODES:
                assert (await environment.observe(node)).caught["partition"] > 0
            await environment.kill("n2")
            await environment.start("n2")
            await hear_all_but(isolated("n2"))
            await environment.cut({"n3": frozenset({"n1"})})
            await hear_all_but({"n3": frozenset({"n1"})})
            await environment.heal()
            await hear_all_but({})
            await environment.cut_clients(["n1"])
            assert await heard_by(environment, "n1") is None
            assert await heard_by(environment, "n2") is not None
        finally:
            await environment.teardown()

    environment.run(main)
    assert ground.left() == []
