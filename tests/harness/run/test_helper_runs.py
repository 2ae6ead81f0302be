"""Runs of adapters with helpers."""

from __future__ import annotations

import pytest

from support.machines.compose import find_shell_image
from support.runs.gateway_runs import declare, run, start

pytestmark = pytest.mark.integration

QUIET = "--nemesis none --time-limit 1"


@pytest.mark.parametrize("environment", ["local", pytest.param("docker", marks=pytest.mark.docker)])
def test_a_helper_serves_the_nodes_and_leaves_its_log(tmp_path, environment):
    results = run(tmp_path, "Gateway", f"--env {environment} --nodes 3 --nemesis partition --interval 1 --time-limit 3")
    assert results["verdict"] == "valid"
    assert all("store" in fault["evidence"].get("helpers", ["store"]) for fault in results["faults"])
    assert any(fault["evidence"].get("helper_packets_dropped") for fault in results["faults"])
    assert (tmp_path / "run" / "helper-logs" / "store.log").read_text().startswith("starting store")


@pytest.mark.docker
def test_a_helper_may_have_its_own_image(tmp_path):
    command = "['python3', 'programs.py', 'store', '8000']"
    fields = (
        f"files=FILES, image={find_shell_image()!r}, setup_commands=['touch set-up'], ready_command='test -e set-up'"
    )
    adapter = declare(tmp_path, f"helpers = {{'store': Helper({command}, 8000, {fields})}}")
    results = run(tmp_path, adapter, f"--env docker {QUIET}")
    assert results["verdict"] == "valid"
    assert len({*results["images"].values()}) == 2, "the helper's and the nodes'"
    assert results["images"][find_shell_image()].startswith("sha256:")
    assert "starting store" in (tmp_path / "run" / "helper-logs" / "store.log").read_text()


def test_the_nodes_start_once_the_helper_is_ready(tmp_path):
    ready = "echo >>tries; test $(wc -l <tries) -ge 3 && echo $WORD >ready"
    fields = f"setup_commands=['touch tries'], ready_command={ready!r}, variables={{'WORD': 'yes'}}"
    lines = [
        f"helpers = {{'store': describe_store({fields})}}",
        "def setup_commands(self, node, nodes): return [['grep', 'yes', node.helpers['store'].directory + '/ready']]",
        "def form(self, nodes): assert nodes[0].helpers['store'].run('cat ready').stdout == 'yes\\n'",
    ]
    assert run(tmp_path, declare(tmp_path, *lines), QUIET)["verdict"] == "valid"


@pytest.mark.parametrize(("keeps", "option"), [(True, ""), (False, "--drop-data")])
def test_the_data_of_a_helper_stays_as_that_of_a_node_does(tmp_path, keeps, option):
    run(tmp_path, "Gateway", f"{QUIET} {option}")
    assert (tmp_path / "run" / "helpers" / "store" / "data" / "log").exists() == keeps


@pytest.mark.parametrize(
    ("helper", "named"),
    [
        ("Helper(['sh', '-c', 'echo no licence; exit 3'], 8000)", "no licence"),
        ("Helper(['sleep', '100'], 8000, setup_commands=['echo no space; false'])", "no space"),
        ("Helper(['python3', '-m', 'http.server', '8001'], 8000)", "8001"),
    ],
)
def test_a_helper_that_does_not_start_makes_the_run_unknown(tmp_path, helper, named):
    results = run(tmp_path, declare(tmp_path, f"helpers = {{'store': {helper}}}"), f"{QUIET} --startup-timeout 2")
    assert results["verdict"] == "unknown"
    assert named in results["reason"]
    assert not any("node.log" in text for text in results.get("warnings", {}).values())


def test_a_helper_that_exits_is_not_held_against_the_nodes(tmp_path):
    helper = "Helper(['timeout', '3', 'python3', 'programs.py', 'store', '8000'], 8000, files=FILES)"
    adapter = declare(tmp_path, f"helpers = {{'store': {helper}}}")
    results = run(tmp_path, adapter, "--nemesis none --time-limit 8 --tuning on-error=exit")
    assert results["verdict"] == "unknown"
    assert "store" in results["reason"]


@pytest.mark.parametrize(
    ("attribute", "options"),
    [
        ("pass", "--env sim"),
        ("helpers = [describe_store()]", ""),
        ("helpers = {'n1': describe_store()}", ""),
        ("helpers = {'a b': describe_store()}", ""),
        ("helpers = {'store': Helper('redis-server', 6379)}", ""),
        ("helpers = {'store': Helper(['redis-server'], '6379')}", ""),
        ("helpers = {'store': Helper(['no-such-program'], 6379)}", ""),
        ("helpers = {'store': Helper(lambda store: 1 / 0, 6379)}", ""),
    ],
)
def test_bad_helpers_are_refused_in_one_line(tmp_path, attribute, options):
    done = start(tmp_path, declare(tmp_path, attribute), f"{QUIET} {options}")
    assert done.returncode == 254
    assert done.stderr.splitlines()[-1].startswith("splitbrain: --")
