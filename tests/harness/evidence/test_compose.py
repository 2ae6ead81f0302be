"""Recovery in Compose projects, whose nodes are restarted by the engine and whose helper services may fail."""

import sys

import pytest

from support.machines.compose import find_shell_image, require_compose, run_for_results, write_project
from support.runs.flawed_runs import ADAPTERS, list_objections

pytestmark = [pytest.mark.docker, pytest.mark.leftovers]

AFTER_THE_RESTART = 'until [ "$$(cat starts)" = .. ]; do sleep 0.1; done; exit 1'


@pytest.fixture
def run_project(tmp_path):
    require_compose()

    def run_project(nodes, settings=None, **helpers):
        """Kill n1 once."""
        services = {name: {"image": find_shell_image(), **service} for name, service in (nodes | helpers).items()}
        client = [sys.executable, "-S", str(ADAPTERS), "client", "0.8"]
        section = {"nodes": [*nodes], "port": 7000, "client": client, **(settings or {})}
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


def fail_at_first(*failures):
    """Return the node n1, which runs one of these lines of Python in each of its first starts, and then works."""
    script = ["echo >> starts", 'case "$$(wc -l < starts)" in']
    script += [f"{number}) exec python3 -c '{line}';;" for number, line in enumerate(failures, 1)]
    script += ["esac", 'exec "$$@"']
    node = define_node("n1", "none")["n1"]
    return {"n1": node | {"entrypoint": ["sh", "-c", "\n".join(script), "sh"], "restart": "always", "init": True}}


EXIT = "exit(1)"
SEGFAULT = "import os; os.kill(os.getpid(), 11)"
KEY_ERROR = "{}[0]"
REFUSED = 'import socket; socket.create_connection(("127.0.0.1", 1))'


def test_a_restart_policy_excuses_the_exits_of_a_starting_node_but_none_of_its_crashes(run_project):
    results = run_project(fail_at_first(EXIT, SEGFAULT, REFUSED, KEY_ERROR))
    assert list_objections(results) == {"exits": "invalid"}
    assert [(row["status"], row["is_failure"]) for row in results["exits"]] == [(139, True), (1, True)]
    assert [excuse["used_by"] for excuse in results["excuses"]] == [["exits"], [], ["exits"], []]


@pytest.mark.rotated
def test_a_node_may_exit_until_its_dependency_is_up_even_if_no_other_exit_is_allowed(run_project):
    results = run_project(fail_at_first(EXIT, REFUSED), settings={"node_exit_is_failure": True})
    assert (list_objections(results), results["exits"]) == ({}, [])


@pytest.mark.rotated
@pytest.mark.parametrize("policy", ["no", "always"])
def test_the_crash_of_a_node_for_which_another_node_waits_is_judged(run_project, policy):
    nodes = fail_at_first(SEGFAULT) | define_node("n2", "none", primary="n1")
    listens = {"test": ["CMD-SHELL", "ss -ltn | grep -q :7000"], "interval": "1s"}
    nodes["n1"] |= {"restart": policy, "healthcheck": listens}
    nodes["n2"]["depends_on"] = {"n1": {"condition": "service_healthy"}}
    results = run_project(nodes)
    assert (results["verdict"], [row["signal"] for row in results["exits"]]) == ("invalid", ["SIGSEGV"])
