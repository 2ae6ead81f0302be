"""The changed model of a run shares no writable mount, name, port or address with the team's project."""

from __future__ import annotations

import copy
from ipaddress import IPv4Network
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from splitbrain.harness.compose.model.mounts import Storage
from splitbrain.harness.compose.model.network import move_to_network
from splitbrain.harness.compose.model.startup import Dependencies, ServiceState
from splitbrain.harness.errors import EnvironmentFailure

NODES = ("kv1", "kv2")
LABELS = {"splitbrain.run": "run"}
VOLUMES = {
    "plain": {"name": "team_plain"},
    "named": {"name": "theirs"},
    "external": {"name": "outside", "external": True},
    "nfs": {"name": "team_nfs", "driver_opts": {"type": "nfs", "o": "addr=192.0.2.1", "device": ":/export"}},
}


def mount(source, target, read_only=False):
    kind = "bind" if isinstance(source, Path) else "volume"
    return {"type": kind, "source": str(source), "target": target, "read_only": read_only}


def replace(directory, mounts, declared=(), copied=(), volumes=VOLUMES):
    services = {name: {"volumes": mounts.get(name, [])} for name in (*NODES, "helper")}
    model = copy.deepcopy({"name": "team", "services": services, "volumes": volumes})
    roots = {node: f"/run/{node}" for node in NODES}
    storage = Storage(model, roots, "/run/copies", dict.fromkeys(services, declared), [directory, *copied], LABELS)
    storage.replace_mounts()
    return storage


@pytest.fixture
def team(tmp_path):
    (tmp_path / "full/inner").mkdir(parents=True)
    (tmp_path / "file").touch()
    return tmp_path


@pytest.mark.integration
@settings(derandomize=True, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.data())
def test_nothing_of_the_team_is_writable_or_created(team, data):
    volumes = {**VOLUMES, "bound": {"name": "team_bound", "driver_opts": {"o": "bind", "device": f"{team}/full"}}}
    paths = [team / name for name in (".", "full", "full/inner", "full/missing", "file", "missing")]
    mounts = st.builds(
        mount, st.sampled_from([*volumes, *paths]), st.sampled_from(["/data", "/etc/kv", "/a", "/a/b"]), st.booleans()
    )
    lists = st.lists(mounts, max_size=3, unique_by=lambda item: item["target"])
    drawn = data.draw(st.fixed_dictionaries(dict.fromkeys([*NODES, "helper"], lists)))
    model = replace(team, drawn, data.draw(st.sampled_from([(), ["/data"]])), volumes=volumes).model
    for name, service in model["services"].items():
        assert {item["target"] for item in service["volumes"]} >= {item["target"] for item in drawn[name]}
        for item in service["volumes"]:
            if item["type"] == "bind":
                assert item["source"].startswith("/run/") or (item["read_only"] and Path(item["source"]).exists())
            elif (volume := model["volumes"][item["source"]]).get("external"):
                assert (item["read_only"], item["volume"]["nocopy"]) == (True, True)
            else:
                assert volume.keys() <= {"labels", "driver_opts"}
                assert volume["labels"] == LABELS
                assert volume.get("driver_opts", {"device": "/run/"})["device"].startswith("/run/")


def test_only_the_volumes_of_one_node_are_its_data(team):
    shared = mount("plain", "/certificates")
    mounts = {"kv1": [mount("named", "/var/lib/kv"), shared], "kv2": [shared], "helper": [mount("named", "/init")]}
    assert replace(team, mounts).data == {"kv1": {"/var/lib/kv": "."}, "kv2": {}}
    assert replace(team, mounts, ["/wal"]).data == {
        "kv1": {"/var/lib/kv": "var-lib-kv", "/wal": "wal"},
        "kv2": {"/wal": "."},
    }


@pytest.mark.parametrize(
    ("users", "source", "target", "options", "is_copied"),
    [
        (["kv1"], "full", "/var/lib/kv", {}, False),
        (["helper"], "full", "/var/lib/db", {"declared": ["/var/lib/db"]}, False),
        (["kv1"], "missing", "/etc/kv", {}, False),
        (["kv1"], "full", "/etc/kv", {}, True),
        (["kv1"], "full", "/var/lib/kv", {"copied": ["full"]}, True),
        (["kv1"], "file", "/kv.toml", {}, True),
        (["kv1"], ".", "/app", {}, True),
        (NODES, "full", "/scripts", {}, True),
        (["helper"], "full", "/scripts", {}, True),
    ],
)
def test_a_writable_bind_mount_begins_empty_if_it_holds_data(team, users, source, target, options, is_copied):
    mounts = {user: [mount(team / source, target)] for user in users}
    storage = replace(team, mounts, options.get("declared", ()), [team / path for path in options.get("copied", ())])
    assert storage.copies == [str(team / source)] * is_copied
    assert [str(team / source) in notice for notice in storage.notices] == [True]


@pytest.mark.parametrize(("name", "is_copied"), [("start.sh", True), ("kv.db", False)])
def test_a_bind_mount_with_the_program_of_a_node_is_copied(team, name, is_copied):
    (team / "full" / name).touch()
    model = {
        "name": "team",
        "services": {"kv1": {"command": ["sh", f"/app/{name}"], "volumes": [mount(team / "full", "/app")]}},
    }
    storage = Storage(model, {"kv1": "/run/kv1"}, "/run/copies", {"kv1": ()}, [], LABELS)
    storage.replace_mounts()
    assert bool(storage.copies) == is_copied


def test_a_reader_sees_the_copy_that_another_service_writes(team):
    mounts = {"helper": [mount(team / "full", "/out")], "kv1": [mount(team / "full/inner", "/in", read_only=True)]}
    services = replace(team, mounts).model["services"]
    assert [services[name]["volumes"][0]["source"] for name in mounts] == ["/run/copies/0", "/run/copies/0/inner"]


def test_services_keep_their_names_and_follow_new_addresses():
    services = {
        "kv1": {
            "container_name": "first",
            "hostname": "one",
            "ports": [{"target": 1, "published": "1"}],
            "networks": {"back": {"aliases": ["db"], "ipv4_address": "172.20.0.1"}},
            "command": ["--peers=172.20.0.1:1,172.20.0.10", "--allow=172.20.0.0/16", "172.20.0.100"],
        },
        "helper": {"networks": {"back": {"ipv4_address": "172.20.0.10"}}, "links": ["kv1:linked"]},
        "sidecar": {"network_mode": "service:kv1"},
    }
    networks = {"back": {"name": "theirs", "ipam": {"config": [{"subnet": "172.20.0.0/16"}]}}}
    original = {"name": "team", "services": services, "networks": networks}
    before = copy.deepcopy(original)
    model, hosts, notices = move_to_network(
        original, "run", IPv4Network("10.0.0.0/24"), {"kv1": "10.0.0.11"}, {"kv1": "agent"}
    )
    command = ["--peers=10.0.0.11:1,10.0.0.254", "--allow=10.0.0.0/24", "172.20.0.100"]
    machine = [f"{name}.internal:10.0.0.255" for name in ("gateway.docker", "host.containers", "host.docker")]
    aliases = ["helper", "team-helper-1", "helper.theirs", "team-helper-1.theirs"]
    assert model["services"] == {
        "kv1": {"network_mode": "container:agent", "command": command},
        "helper": {"networks": {"default": {"aliases": aliases, "ipv4_address": "10.0.0.254"}}, "extra_hosts": machine},
        "sidecar": {"network_mode": "container:agent"},
    }
    assert model["networks"] == {"default": {"name": "run", "external": True}}
    names = ["kv1", "first", "one", "db", "linked"]
    assert hosts == {
        "kv1": ([*names, *(f"{name}.theirs" for name in names)], {"hostname": "one", "extra_hosts": machine})
    }
    assert (original, len(notices)) == (before, 2)


@pytest.mark.parametrize(
    ("condition", "state", "outcome"),
    [
        ("service_started", None, "waits"),
        ("service_started", ServiceState(exit_code=1), "starts"),
        ("service_healthy", ServiceState(is_healthy=False), "waits"),
        ("service_healthy", ServiceState(is_healthy=True), "starts"),
        ("service_healthy", ServiceState(), "fails"),
        ("service_healthy", ServiceState(0, False), "fails"),
        ("service_completed_successfully", ServiceState(), "waits"),
        ("service_completed_successfully", ServiceState(exit_code=0), "starts"),
        ("service_completed_successfully", ServiceState(exit_code=1), "fails"),
    ],
)
def test_a_service_waits_as_its_condition_says(condition, state, outcome):
    dependencies = Dependencies({"kv1": {"depends_on": {"db": {"condition": condition}}}, "db": {}}, ["kv1"])
    try:
        actual = "waits" if dependencies.find_wait("kv1", {"db": state} if state else {}) else "starts"
    except EnvironmentFailure:
        actual = "fails"
    assert actual == outcome


def test_no_node_starts_before_the_volumes_of_all_are_filled():
    services = {"kv1": {}, "kv2": {"depends_on": {"init": {"condition": "service_completed_successfully"}}}, "init": {}}
    assert Dependencies(services, NODES).find_wait("kv1", {"init": ServiceState()}) is not None
    services["init"] = {"depends_on": {"kv1": {"condition": "service_started"}}}
    assert Dependencies(services, NODES).find_wait("kv1", {}) is None
