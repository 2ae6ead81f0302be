"""Recovery in Compose projects, whose nodes are restarted by the engine and whose helper services may fail."""

import sys

import pytest

from support.compose import find_shell_image, require_compose, run_for_results, write_project
from support.flawed_runs import ADAPTERS, list_objections

pytestmark = [pytest.mark.docker, pytest.mark.leftovers]

AFTER_THE_RESTART = 'until [ "$$(cat starts)" = .. ]; do sleep 0.1; done; exit 1'


@pytest.fixture
def run_project(tmp_path):
    require_compose()

    def run_project(nodes, **helpers):
        """Kill n1 once."""
        services = {name: {"image": find_shell_image(), **service} for name, service in (nodes | helpers).items()}
        client = [sys.executable, "-S", str(ADAPTERS), "client", "0.8"]
        section = {"nodes": [*nodes], "port": 7000, "client": client}
        file = write_project(tmp_path, services, section, volumes={"n1": {}, "n2": {}})
        (tmp_path / "steps.toml").write_text('steps = ["wait 1s", "start kill on n1", "stop kill"]')
        options = "--scenario steps.toml --time-limit 1 --recovery-timeout 4 --rate 20 --concurrency 2 --seed 1"
        return run_for_results(tmp_path, "--compose", file, *options.split())

    return run_project


def define_service(volume, *command):
    return {"command": command, "working_dir": "/node", "volumes": [f"{ADAPTERS}:/server.py:ro", f"{volume}:/node"]}


def define_node(name, flaw, primary=""):
    return {name: define_service(name, "python3", "/server.py", "7000", "data", primary, "forward", flaw)}


def test_a_node_that_is_restarted_again_and_again_has_not_recovered(run_project):
    nodes = define_node("n1", "listens", primary="n2") | define_node("n2", "none")
    nodes["n1"]["restart"] = "always"
    assert list_objections(run_project(nodes)) == {"recovery": "invalid"}


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("helper", "verdict"), [("exit 1", "invalid"), (AFTER_THE_RESTART, "unknown")], ids=["early", "late"]
)
def test_a_failed_helper_excuses_the_cluster_only_if_it_has_not_served_since(run_project, helper, verdict):
    nodes = define_node("n1", "dead")
    nodes["n1"]["depends_on"] = ["coordinator"]
    results = run_project(nodes, coordinator=define_service("n1", "sh", "-c", helper))
    assert list_objections(results)["recovery"] == verdict, results["reason"]
    assert ["coordinator" in excuse["reason"] for excuse in results["excuses"]] == [True] * (verdict == "unknown")
