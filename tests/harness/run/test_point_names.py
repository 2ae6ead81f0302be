"""The harness knows a point without its secret, and a layer still holds a node at exactly that point."""

import asyncio
import os

import pytest

from splitbrain.harness.agent.disk_layer.labels import make_template
from splitbrain.harness.agent.holds import Watch
from splitbrain.harness.agent.link_layer.protocols import generalize
from splitbrain.harness.environments.points import CrashPoints, PointWatch, format_exact_pattern
from splitbrain.harness.run.point_names import NamesWithoutSecrets
from splitbrain.harness.safety.hiding import Secrets
from splitbrain.harness.safety.matching import Value
from splitbrain.harness.safety.secrecy import Secrecy

TEMPLATES = {"request": generalize, "file": lambda path: make_template(os.fsencode(path))}


def name_points(secret):
    secrets = Secrets([Value("TOKEN", secret, Secrecy.CERTAIN)])
    return NamesWithoutSecrets(lambda: secrets)


def compile_watch(names, watch):
    """Return what a layer makes of the watch."""
    watches = []

    async def layer(node, verb, arguments):
        watches.append(Watch.compile(**arguments))

    asyncio.run(CrashPoints([layer], names).watch("n1", watch))
    return watches[0]


@pytest.mark.parametrize("template", TEMPLATES.values(), ids=TEMPLATES)
@pytest.mark.parametrize("secret", ["zqsecret", "zqsecret-77x9-tail", "zq+secret(42).x"])
def test_a_later_run_with_another_secret_finds_and_skips_the_same_point(template, secret):
    stored = name_points(secret).hide(f"after write {template(f'data/{secret}/log')}")
    assert stored == "after write data/$TOKEN/log"

    renewed = secret.replace("zq", "new")
    point = f"after write {template(f'data/{renewed}/log')}"
    other = "after write data/public/log"
    aimed = compile_watch(name_points(renewed), PointWatch(("n1",), format_exact_pattern(stored)))
    assert (aimed.matches(point, "start"), aimed.matches(other, "start")) == (True, False)
    skipping = compile_watch(name_points(renewed), PointWatch(("n1",), ".", skipped=(stored,)))
    assert (skipping.matches(point, "start"), skipping.matches(other, "start")) == (False, True)


def test_a_word_of_the_system_that_looks_like_a_placeholder_is_matched_as_it_is():
    watch = compile_watch(name_points("zqsecret"), PointWatch(("n1",), format_exact_pattern("after db: PUT /$SYS")))
    assert (watch.matches("after db: PUT /$SYS", ""), watch.matches("after db: PUT /kv", "")) == (True, False)
