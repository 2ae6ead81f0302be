"""Neither a run nor a smoke test passes if the node's data is where no power failure reaches it."""

import asyncio
import io
import json

import pytest

from splitbrain.harness.environments.docker.base_image import ensure_base_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from support.machines.leftovers import on_engine
from support.plugins.layers import require_layers
from support.processes.local_commands import run_command, run_test
from support.toys.stray_register import write_adapter

pytestmark = pytest.mark.slow

OPTIONS = "--nodes 1 --interval 1 --time-limit 2 --rate 100"
ENTRY_POINT = ["sh", "-c", 'chown -hR nobody . && chmod 700 . && exec setpriv --reuid=nobody python3 "$@"', "sh"]


def assert_names_directory(results, directory):
    assert results["verdict"] == ("unknown" if directory else "valid"), results["reason"]
    assert directory is None or f"{directory}," in results["reason"]


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("environment", "attributes", "directory"),
    [
        ("local", {"path": "db/log"}, "n1/db"),
        ("local", {"path": "/tmp/private/db", "style": "renamed"}, "/tmp/private"),
        ("local", {"requests": "/tmp/requests"}, None),
        ("sim", {"path": "db/log"}, "n1/db"),
    ],
)
def test_only_data_outside_the_layer_makes_a_run_inconclusive(tmp_path, environment, attributes, directory):
    require_layers("disk")
    options = f"{OPTIONS} --env {environment} --nemesis disk:lose:all"
    assert_names_directory(run_test(tmp_path, write_adapter(tmp_path, **attributes), options), directory)


@pytest.mark.parametrize(("attribute", "outcome"), [("path", "change"), ("requests", "right")])
def test_the_smoke_test_reports_the_same(tmp_path, attribute, outcome):
    adapter = write_adapter(tmp_path, **{attribute: str(tmp_path / "outside")})
    done = run_command(tmp_path, "try", adapter, "--env", "local", "--nodes", 1, "--json")
    [step] = [step for step in json.loads(done.stdout)["steps"] if step["step"] == "data"]
    assert (step["outcome"], str(tmp_path) in step["sentence"]) == (outcome, outcome == "change"), step


@pytest.fixture(scope="module")
def image():
    """An image that gives its working directory to another user, as those of Redis do."""
    base = asyncio.run(ensure_base_image(DockerEngine(), print, None))
    recipe = f"FROM {base}\nRUN mkdir -m 777 /var/lib/db\nENTRYPOINT {json.dumps(ENTRY_POINT)}\n"
    # With the cache, two workers would get the same image, and one would remove it under the other.
    built, _ = on_engine(lambda client: client.images.build(fileobj=io.BytesIO(recipe.encode()), rm=True, nocache=True))
    yield built.id
    on_engine(lambda client: client.images.remove(built.id))


@pytest.mark.docker
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("nemesis", "attributes", "directory"),
    [
        ("disk:lose:all", {"requests": "/var/tmp/requests"}, None),
        ("disk:lose:all", {"path": "/var/lib/db/log"}, "/var/lib/db"),
        ("clock", {}, None),
    ],
)
def test_the_layers_work_for_an_image_that_takes_over_its_directory(tmp_path, image, nemesis, attributes, directory):
    require_layers(nemesis.partition(":")[0])
    adapter = write_adapter(tmp_path, image=image, **attributes)
    assert_names_directory(run_test(tmp_path, adapter, f"{OPTIONS} --env docker --nemesis {nemesis}"), directory)
