"""A service that mounts a node's data sees what the node writes, or else it causes no false verdict."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.harness.compose.model.mounts import Storage
from splitbrain.harness.compose.model.startup import COMPLETED, ServiceState
from splitbrain.harness.compose.running.viewers import Viewers
from splitbrain.harness.nodes.warnings import Warnings
from support.machines.compose import find_shell_image, run_for_results, write_project
from support.runs.flawed_runs import list_objections


def plan(directory, services, listed=()):
    """Return the viewers of the nodes a and b. The services have their mounts as `SOURCE:TARGET[:ro]`."""

    def parse(text):
        source, target, *mode = text.split(":")
        mount = {"type": "volume", "source": source, "target": target, "read_only": bool(mode)}
        return mount if source == "vol" else mount | {"type": "bind", "source": str(directory / source)}

    services = {"b": {}} | services
    services = {name: own | {"volumes": [*map(parse, own.get("volumes", ()))]} for name, own in services.items()}
    model = {"name": "team", "services": services, "volumes": {"vol": {"name": "team_vol"}}}
    roots = {node: f"/run/{node}/data" for node in "ab"}
    storage = Storage(model, roots, "/copies", dict.fromkeys(services, ()), [directory], {}, listed, separates=True)
    storage.replace_mounts()
    return Viewers(storage, (), True, Warnings())


@pytest.mark.parametrize(
    ("source", "viewer", "expected"),
    [
        ("vol", {"volumes": ["vol:/seen:ro"]}, (".", "/seen", True)),
        ("vol", {"volumes_from": ["a:ro"]}, (".", "/data", True)),
        ("all/a", {"volumes": ["all/a:/seen"]}, (".", "/seen", False)),
        ("all/a", {"volumes": [".:/app:ro"]}, (".", "/app/all/a", True)),
        ("all/a", {"volumes": ["all/a/wal:/seen"]}, ("wal", "/seen", False)),
        ("all/a", {"volumes": ["all:/all", "vol:/all/a"]}, None),
        ("all/a", {"volumes": ["all/ab:/seen", "/:/host:ro"]}, None),
    ],
)
def test_every_way_to_the_data_gets_the_layer(tmp_path, source, viewer, expected):
    viewers = plan(tmp_path, {"a": {"volumes": [f"{source}:/data"]}, "helper": viewer})
    assert viewers.describe_for_agent("a") == ({"helper": [expected]} if expected else {})
    assert not viewers.stale


def test_a_directory_of_which_each_node_has_a_copy_cannot_be_shown(tmp_path):
    viewers = plan(tmp_path, {name: {"volumes": ["vol:/data"]} for name in ("a", "b", "helper")}, ["/data"])
    assert ({view.viewer for view in viewers.stale}, viewers.live) == ({"helper"}, [])


def test_a_viewer_waits_for_an_init_job_unless_that_needs_it(tmp_path):
    services = {name: {"volumes": ["vol:/data"]} for name in ("a", "init", "helper", "needed")}
    services["a"]["depends_on"] = {"init": {"condition": COMPLETED}}
    services["init"]["depends_on"] = {"needed": {"condition": "service_started"}}
    viewers = plan(tmp_path, services)
    assert [name for name in services if viewers.find_wait(name, {"init": ServiceState()})] == ["a", "helper"]
    assert viewers.find_wait("helper", {"init": ServiceState(exit_code=0)}) is None
    assert [name for name in services if viewers.list_launchers(name)] == ["helper"]
    assert [view.viewer for view in viewers.stale] == ["needed"]


def test_a_wipe_ends_only_the_view_of_a_subdirectory(tmp_path):
    viewers = plan(tmp_path, {"a": {"volumes": ["a:/data"]}, "helper": {"volumes": ["a:/whole", "a/wal:/part"]}})
    viewers.note_wipe("a", ["helper"])
    assert [view.target for view in viewers.stale] == ["/part"]


# -- whole runs

PROGRAMS = f"{Path(__file__).with_name('projects')}:/programs:ro"
POWER_FAILURE = ["wait 1s", "start disk:lose on a", "wait 1s", "stop disk", "wait 2s"]


def service(command, *volumes, **settings):
    return {"image": find_shell_image(), "command": ["sh", "-c", command], "volumes": [PROGRAMS, *volumes], **settings}


def node(*volumes, before="true", **variables):
    return service(f"{before} && exec python3 /programs/store.py", *volumes, environment=variables)


def judge(directory, services, logs, steps=POWER_FAILURE, **section):
    client = {"service": "tools", "command": ["python3", "/programs/reader.py", *logs]}
    section |= {"nodes": [name for name in "ab" if name in services], "port": 7000, "client": client, "jobs": []}
    write_project(directory, services, section, volumes={"vol": {}})
    (directory / "steps.toml").write_text(f"steps = {steps}")
    options = "--seed 1 --workload set --rate 20 --concurrency 2 --time-limit 1 --recovery-timeout 10"
    return run_for_results(directory, "--compose", "compose.yml", "--scenario", "steps.toml", *options.split())


@pytest.mark.docker
@pytest.mark.leftovers
@pytest.mark.rotated
@pytest.mark.usefixtures("nothing_is_left")
class TestRuns:
    @pytest.mark.parametrize(
        ("steps", "sync", "verdict"),
        [(POWER_FAILURE, "yes", "valid"), (POWER_FAILURE, "no", "invalid"), (["wait 2s"], "yes", "valid")],
        ids=["correct", "broken", "without-layer"],
    )
    def test_clients_read_the_live_data_through_every_kind_of_mount(self, tmp_path, steps, sync, verdict):
        await_log = "until [ -e /app/all/a/db/log ]; do sleep 0.1; done"
        mounts = ["./all/a:/same", "./all:/parent:ro", "./all/a/db:/part"]
        services = {
            "a": node("./all/a:/data", "vol:/spool", DATA="/data/db", SYNC=sync) | {"depends_on": ["early"]},
            "b": node("./all/b:/data", ".:/app:ro", before=await_log, DATA="/data", PRIMARY="a:7000"),
            "early": service(f"{await_log}; ! touch /app/all/a/new && echo seen", ".:/app:ro"),
            "tools": service("sleep 1d", *mounts, volumes_from=["a"], user="nobody"),
        }
        results = judge(tmp_path, services, ["/same/db/log", "/parent/a/db/log", "/part/log", "/data/db/log"], steps)
        assert results["verdict"] == verdict, results["reason"]
        assert not [topic for topic in results["warnings"] if topic.startswith("service ")]
        # The engine copies the output and the error of `touch` separately, so either may come first.
        assert "seen" in Path(tmp_path, results["run"], "helper-logs/early.log").read_text().splitlines()
        assert not (tmp_path / "all").exists()

    @pytest.mark.parametrize(
        ("viewer", "sync", "verdict"), [("tools", "yes", "unknown"), ("bystander", "no", "invalid")]
    )
    def test_a_stale_view_excuses_only_what_a_client_may_have_read(self, tmp_path, viewer, sync, verdict):
        services = {
            "a": node("vol:/data", DATA="/data/a", SYNC=sync),
            "b": node("vol:/data", DATA="/data/b", PRIMARY="a:7000"),
            "tools": service("sleep 1d"),
        }
        services[viewer] = service("sleep 1d", "vol:/seen")
        results = judge(tmp_path, services, ["/seen/a/log"] * (viewer == "tools"), data=["/data"])
        assert (results["verdict"], list_objections(results)["linearizable"]) == (verdict, verdict)
        assert f"service {viewer}" in results["warnings"]

    @pytest.mark.parametrize("use", ["sleep 1d </seen/log", "touch /seen/own; sleep 1d"], ids=["open", "written"])
    def test_a_power_failure_in_the_files_of_a_helper_is_not_held_against_the_node(self, tmp_path, use):
        line = f"until [ -e /seen/log ]; do sleep 0.1; done; {use}"
        tools = service(line, "vol:/seen")
        results = judge(tmp_path, {"a": node("vol:/data", DATA="/data"), "tools": tools}, ["/seen/log"])
        assert results["verdict"] == "valid", results["reason"]
        assert any("linearizable" in excuse["checks"] for excuse in results["excuses"])
        assert "service tools" in results["warnings"]
