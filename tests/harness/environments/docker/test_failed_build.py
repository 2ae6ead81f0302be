"""A failed build of a node image leaves none of its layers."""

import asyncio
import secrets

import pytest

from splitbrain.harness.environments.docker import node_image
from splitbrain.harness.environments.docker.base_image import ensure_base_image, image_id
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.errors import EnvironmentFailure
from support.machines.leftovers import on_engine


@pytest.mark.docker
def test_a_failed_build_removes_its_own_steps_and_keeps_the_base():
    engine = DockerEngine()
    base = asyncio.run(ensure_base_image(engine, print, None))
    label = f"test={secrets.token_hex(8)}"
    context = {"Dockerfile": f"FROM {base}\nLABEL {label}\nCOPY Dockerfile /\nCOPY missing /\n".encode()}
    with pytest.raises(EnvironmentFailure, match="missing"):
        asyncio.run(node_image._build(engine, context, {}, "splitbrain-failed"))
    assert on_engine(lambda client: client.api.images(all=True, filters={"label": label})) == []
    assert asyncio.run(image_id(engine, base))
