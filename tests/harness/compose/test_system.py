"""A Compose file as a system: its section, what is refused, and how commands and plans name it. No engine is needed."""

from __future__ import annotations

import json
import os
import shlex
import socket
import subprocess
from contextlib import nullcontext
from pathlib import Path

import msgspec
import pytest
from ruamel.yaml import YAML

from splitbrain.harness.campaign.create import resolve_defaults
from splitbrain.harness.campaign.plan.expand import expand_cells
from splitbrain.harness.campaign.plan.load import load_plan
from splitbrain.harness.clients.base import ClientCommand
from splitbrain.harness.compose.guess.section import suggest_section
from splitbrain.harness.compose.model import program
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.running.images import _BuildPlan
from splitbrain.harness.compose.system import list_jobs
from splitbrain.harness.definition.builder import define, format_command
from splitbrain.harness.definition.leases import read_lease_margin_s, read_lease_s
from splitbrain.harness.definition.options import Options
from splitbrain.harness.errors import UsageError
from splitbrain.harness.replay.trust import with_code
from splitbrain.harness.report.regression import render_repeated_test
from splitbrain.harness.run.environment import require_possible
from splitbrain.harness.shrink.real_nodes.candidate import Candidate, PlannedFault
from splitbrain.harness.store import save
from splitbrain.harness.stored_runs.artefact import build_artefact
from splitbrain.harness.stored_runs.jobs import parse_run_command
from splitbrain.harness.systems import SYSTEMS, choose_system
from splitbrain.harness.systems.program import SystemVersion
from splitbrain.harness.systems.support import find_client_command
from splitbrain.harness.testing.keywords import define_case
from support.machines.compose import require_compose, require_program, run, write_project

SERVICES = {name: {"image": "kv", "ports": [f"1700{index}:7000"]} for index, name in enumerate(["kv1", "kv2", "kv3"])}
READY = json.dumps({"type": "ready", "operations": ["read", "write"]})
SECTION = {"nodes": [*SERVICES], "port": 7000, "client": ["true"]}


@pytest.fixture(autouse=True)
def compose():
    require_compose()


@pytest.fixture(scope="module")
def file(tmp_path_factory):
    require_compose()
    return str(write_project(tmp_path_factory.mktemp("project"), SERVICES, SECTION))


def load(directory, services=None, **section):
    return SYSTEMS.find(str(write_project(directory, SERVICES | (services or {}), SECTION | section)))


@pytest.mark.integration
def test_the_section_sets_the_attributes_of_an_adapter(tmp_path):
    section = {"port": "${KV_PORT:-7001}", "client": "./client --name 'a b'", "operation_timeout_s": 3}
    system = load(tmp_path, **section, fatal_log_patterns=["oops$$"], isolation="serializable", election="won")
    assert (system.list_fixed_nodes(), system.port, system.operation_timeout_s) == ((*SERVICES,), 7001, 3)
    assert (system.fatal_log_patterns, system.election, system.isolation_with({})) == (
        ["oops$"],
        b"won",
        "serializable",
    )
    assert find_client_command(system) == ClientCommand(("./client", "--name", "a b"), str(tmp_path))


@pytest.mark.integration
def test_the_section_declares_a_quota_and_standbys(tmp_path):
    system = load(tmp_path, max_keys=20, may_rejoin_as_standby=True)
    assert (system.max_keys, system.may_rejoin_as_standby) == (20, True)


@pytest.mark.integration
def test_the_section_declares_a_lease(tmp_path):
    system = load(tmp_path, lease_s=2, lease_margin_s=0.5)
    assert (read_lease_s(system, "lock"), read_lease_margin_s(system, "lock")) == (2, 0.5)


@pytest.mark.integration
def test_an_adapter_overrides_the_section(tmp_path):
    write_project(tmp_path, SERVICES, SECTION)
    body = "compose, port = 'compose.yml', 1\n    def client(self, node, nodes): ..."
    (tmp_path / "kv.py").write_text(f"import splitbrain\nclass Kv(splitbrain.ComposeSystem):\n    {body}\n")
    system = SYSTEMS.find(str(tmp_path / "kv.py"))
    assert (system.list_fixed_nodes(), system.port, find_client_command(system)) == ((*SERVICES,), 1, None)


@pytest.mark.integration
def test_a_subclass_with_another_file_has_the_section_of_that(tmp_path, file):
    other = write_project(tmp_path, SERVICES, SECTION | {"nodes": ["kv2"]})
    assert type("Other", (SYSTEMS.find(file),), {"compose": other}).list_fixed_nodes() == ("kv2",)


@pytest.mark.integration
def test_of_inactive_profiles_only_the_named_services_run(tmp_path):
    services = {name: {"image": "kv", "profiles": [name]} for name in ("tools", "debug")}
    system = load(tmp_path, services, client={"service": "tools", "command": "client"})
    assert system.project.services.keys() == {*SERVICES, "tools"}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("section", "named"),
    [
        ({"nodes": ["kv1", "kv9"]}, "kv9"),
        ({"nodes": ["kv1", "kv1"]}, "nodes"),
        ({"nodes": "kv1"}, "nodes"),
        ({"port": 0}, "port"),
        ({"port": 17000}, " 7000"),
        ({"prot": 1}, "port"),
        ({"port": {"kv1": 1, "kv2": 2}}, "kv3"),
        ({"port": {"kv1": 1, "kv2": 2, "kv3": 0}}, "port"),
        ({"jobs": ["kv1"]}, "jobs"),
        ({"jobs": ["form"]}, "form"),
        ({"reachable": ["proxy"]}, "proxy"),
        ({"client": []}, "client"),
        ({"client": {"service": "tools", "command": ["c"]}}, "tools"),
        ({"client": {"service": "kv1", "command": ["c"]}}, "kv1"),
        ({"workloads": ["registers"]}, "registers"),
        ({"data": ["relative"]}, "data"),
        ({"startup_timeout_s": -1}, "startup_timeout_s"),
        ({"lease_s": "2s"}, "lease_s"),
        ({"max_keys": 0}, "max_keys"),
        ({"max_keys": "many"}, "max_keys"),
        ({"may_rejoin_as_standby": "maybe"}, "may_rejoin_as_standby"),
    ],
)
def test_a_mistake_in_the_section_is_named_in_one_line(tmp_path, section, named):
    with pytest.raises(UsageError, match=rf"\A.*{named}.*\Z"):
        load(tmp_path, **section)


@pytest.mark.parametrize("text", [None, "services: [", "services: {kv: {image: kv}}", "x-splitbrain: 3"])
def test_a_file_that_describes_no_test_is_bad_input(tmp_path, text):
    if text is not None:
        (tmp_path / "compose.yml").write_text(text)
    with pytest.raises(UsageError, match=r"\A.*compose.yml.*\Z"):
        SYSTEMS.find(str(tmp_path / "compose.yml"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("service", "settings"),
    [
        ("kv1", {"network_mode": "host"}),
        ("kv1", {"network_mode": "none"}),
        ("kv1", {"deploy": {"replicas": 0}}),
        ("kv1", {"scale": 2, "networks": {"default": {"ipv4_address": "172.29.0.2"}}}),
        ("helper", {"network_mode": "host"}),
        ("helper", {"network_mode": "container:theirs"}),
        ("helper", {"pid": "host"}),
        ("helper", {"volumes_from": ["container:theirs"]}),
        ("helper", {"volumes": ["./engine.sock:/run/docker.sock:ro"]}),
        ("helper", {"volumes": ["./commands.fifo:/run/commands:ro"]}),
        ("helper", {"volumes": ["/:/host:ro"]}),
        ("helper", {"volumes": ["/proc:/host/proc:ro"]}),
    ],
)
def test_what_would_reach_outside_the_run_is_refused(tmp_path, monkeypatch, service, settings):
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("engine.sock")
    os.mkfifo("commands.fifo")
    with pytest.raises(UsageError, match=f"service {service}"):
        load(tmp_path, {service: {"image": "kv", **settings}})


@pytest.mark.parametrize(("versions", "chosen"), [(["1.29.2", "v2.26.1"], 1), (["dev"], 0), (["1.29.2"], None)])
def test_a_standalone_compose_is_used_from_version_2(tmp_path, monkeypatch, versions, chosen):
    paths = [tmp_path / str(index) / "docker-compose" for index in range(len(versions))]
    for path, version in zip(paths, versions, strict=True):
        path.parent.mkdir()
        path.write_text(f"#!/bin/sh\necho {version}\n")
        path.chmod(0o755)
    monkeypatch.setenv("PATH", os.pathsep.join(str(path.parent) for path in paths))
    if chosen is None:
        with pytest.raises(UsageError, match=r"1\.29\.2"):
            program.find_program.__wrapped__()
    else:
        assert program.find_program.__wrapped__() == (str(paths[chosen]),)


@pytest.mark.integration
def test_the_file_determines_the_nodes_and_the_environment(file):
    assert define(Options(system=file), 1).nodes == (*SERVICES,)
    assert (define_case(seed=1, compose=file).environment, define_case(seed=1, system=file).system) == ("docker", file)
    with pytest.raises(UsageError, match="--nodes"):
        define(Options(system=file, nodes=5), 1, given=["nodes"])
    with pytest.raises(UsageError, match="Docker"):
        require_possible(define(Options(system=file, env="local"), 1))


def test_a_record_cannot_supply_the_file(file):
    test = define(Options(system=file, env="docker"), 1)
    assert f"--compose {file}" in format_command(test)
    with pytest.raises(UsageError, match="--compose"):
        with_code(test)


@pytest.mark.integration
def test_the_version_changes_with_the_variables_of_the_file(tmp_path, monkeypatch):
    load(tmp_path, {"helper": {"image": "kv:${TAG:-1}", "command": "echo $$OTHER"}})
    name = str(tmp_path / "compose.yml")

    def version(**variables):
        for variable, value in variables.items():
            monkeypatch.setenv(variable, value)
        return SystemVersion(name, SYSTEMS.find(name)()).describe({}, [])

    assert version() == version(OTHER="1") != version(TAG="2")


@pytest.mark.integration
def test_init_takes_a_primary_for_a_node_and_an_init_container_for_none(tmp_path):
    node = {
        "image": "kv",
        "volumes": ["/data"],
        "depends_on": {"init": {"condition": "service_completed_successfully"}},
    }
    services = {"primary": node | {"expose": [6379]}, "replica1": node, "replica2": node, "cli": {"image": "kv"}}
    file = write_project(tmp_path, services | {"init": {"image": "kv", "volumes": ["/data"]}})
    section = YAML().load(suggest_section(Project.load(file), ["./client"]))["x-splitbrain"]
    assert section == {"nodes": ["primary", "replica1", "replica2"], "port": 6379, "jobs": [], "client": ["./client"]}


def named(stem, count=3, **settings):
    return {f"{stem}{number}": {"image": "all", **settings} for number in range(1, count + 1)}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("services", "nodes", "port", "candidates"),
    [
        (
            named("etcd", command="etcd") | named("pg", 2) | {"lb": {"image": "all", "ports": [5000]}},
            "pg1 pg2",
            None,
            "etcd3",
        ),
        (
            named("etcd", command="etcd") | {"app": {"image": "app", "depends_on": ["etcd1"]}},
            "etcd1 etcd2 etcd3",
            None,
            "",
        ),
        (named("server") | {"client": {"image": "all"}}, "server1 server2 server3", None, ""),
        (named("kv", 2, profiles=["a"], ports=[8222, 4222]), "kv1 kv2", 4222, "8222"),
        ({f"kv{n}": {"image": "kv", "ports": [7000 + n]} for n in (1, 2)}, "kv1 kv2", {"kv1": 7001, "kv2": 7002}, ""),
        (named("exporter", 4) | {"db": {"image": "db", "scale": 2}, "web": {"image": "web"}}, "db", None, "web"),
        ({"a": {"image": "seed", "depends_on": ["db"]}, "db": {"image": "db"}}, "db", None, ""),
    ],
    ids=["coordinator", "only-coordinator", "client", "profile", "ports", "replicas", "job"],
)
def test_init_proposes_servers_and_lists_the_other_candidates(tmp_path, services, nodes, port, candidates):
    text = suggest_section(Project.load(write_project(tmp_path, services)), ["./client"])
    section = YAML().load(text)["x-splitbrain"]
    assert (section["nodes"], section.get("port")) == (nodes.split(), port)
    assert candidates in text


@pytest.mark.integration
def test_the_profiles_of_the_nodes_are_active_except_for_refused_helpers(tmp_path, capsys):
    services = {name: {"image": "kv", "profiles": ["cluster"]} for name in ("kv1", "form", "spy")}
    services["spy"]["pid"] = "host"
    assert load(tmp_path, services, nodes=["kv1"]).project.services.keys() == {*SERVICES, "form"}
    assert " spy " in capsys.readouterr().err


@pytest.mark.integration
@pytest.mark.parametrize(("copied", "is_named"), [("./seed", False), ("sed", True)])
def test_a_copied_directory_that_nothing_mounts_is_named(tmp_path, capsys, copied, is_named):
    load(tmp_path, {"kv1": {"image": "kv", "volumes": ["./seed:/data"]}}, copied=[copied])
    assert (copied in capsys.readouterr().err) == is_named


@pytest.mark.integration
def test_a_job_depends_on_a_node_and_is_no_server(tmp_path):
    signs = {"ports": [1], "expose": [1], "restart": "always", "healthcheck": {"test": "true"}, "depends_on": []}
    helper = {"image": "kv", "depends_on": ["kv1"]}
    services = {key: helper | {key: value} for key, value in signs.items()}
    services |= {"tools": helper, "form": helper | {"restart": "no"}, "seed": helper | {"depends_on": ["ports"]}}
    assert list_jobs(load(tmp_path, services, client={"service": "tools", "command": "c"})) == ["form", "seed"]


@pytest.mark.integration
@pytest.mark.parametrize(
    ("given", "variables", "is_named"),
    [
        ("compose.yml", "", True),
        ("compose.yml:compose.override.yml", "", False),
        ("compose.yml", "COMPOSE_FILE=compose.yml", False),
    ],
)
def test_an_override_file_is_named_if_compose_would_merge_it(tmp_path, monkeypatch, capsys, given, variables, is_named):
    monkeypatch.chdir(write_project(tmp_path, SERVICES, SECTION).parent)
    Path(".env").write_text(variables)
    Path("compose.override.yml").write_text("x-splitbrain: {port: 1}\nservices: {}")
    assert SYSTEMS.find(given).port == (1 if ":" in given else 7000)
    assert ("--compose compose.override.yml" in capsys.readouterr().err) == is_named


@pytest.mark.integration
def test_merged_files_are_one_system_everywhere(tmp_path, monkeypatch):
    monkeypatch.chdir(write_project(tmp_path, SERVICES, SECTION).parent)
    for name in "ab":
        Path(f"{name}.yml").write_text("services: {kv1: {image: other}}")
    test = define_case(seed=1, compose=["compose.yml", Path("a.yml")])
    assert parse_run_command(format_command(test))[0].system == test.system == "compose.yml:a.yml"
    assert 'system="../compose.yml:../a.yml"' in render_repeated_test(test, None, None, tmp_path / "tests")
    done = run(tmp_path, "campaign", "--compose", "compose.yml", "--compose", "a.yml,b.yml", "--seeds", 1, "--dry-run")
    assert [f"compose.yml:{name}.yml" in done.stdout for name in "ab"] == [True, True], done.stderr


@pytest.mark.integration
def test_nodes_scales_the_one_service_with_replicas(tmp_path):
    file = str(
        write_project(
            tmp_path, {"main": {"image": "kv"}, "kv": {"image": "kv", "scale": 2}}, SECTION | {"nodes": ["main", "kv"]}
        )
    )
    assert define(Options(system=file), 1).nodes == ("main", "kv-1", "kv-2")
    assert define(Options(system=file, nodes=5), 1, given=["nodes"]).nodes == ("main", "kv-1", "kv-2", "kv-3", "kv-4")
    with pytest.raises(UsageError, match="--nodes"):
        define(Options(system=file, nodes=1), 1)
    for axes, count in (({}, 3), ({"nodes": [5]}, 5)):
        plan = load_plan(
            None, {"axes": {"system": [file], **axes}, "seeds": {"count": 1}, "client": shlex.join(["echo", READY])}
        )
        assert [resolve_defaults(cell, plan, "docker").nodes for cell in expand_cells(plan)] == [count]


@pytest.mark.integration
@pytest.mark.parametrize("settings", [{"privileged": True}, {"volumes": ["./run:/run:ro"]}])
def test_a_risky_service_runs_with_a_warning(tmp_path, monkeypatch, capsys, settings):
    (tmp_path / "run/engine").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("run/engine/api.sock")
    assert "risky" in load(tmp_path, {"risky": {"image": "kv", **settings}}).project.services
    assert " risky " in capsys.readouterr().err


@pytest.mark.integration
@pytest.mark.parametrize(
    ("service", "settings", "is_refused"),
    [
        ("kv1", {"command": "--peer host.docker.internal:17001"}, True),
        ("kv1", {"extra_hosts": ["outside:host-gateway"], "volumes": ["./peers:/peers:ro"]}, True),
        ("form", {"command": "form host.docker.internal:17001", "depends_on": ["kv1"]}, True),
        ("kv1", {"command": "--advertise host.docker.internal:17000"}, False),
        ("monitor", {"command": "scrape host.docker.internal:17001"}, False),
    ],
)
def test_nodes_that_meet_at_published_ports_are_refused(tmp_path, service, settings, is_refused):
    (tmp_path / "peers").write_text("outside:17001")
    with pytest.raises(UsageError, match=r"\A.*kv2:7000\Z") if is_refused else nullcontext():
        assert service in load(tmp_path, {service: SERVICES["kv1"] | {"ports": []} | settings}).project.services


@pytest.mark.integration
def test_compose_reads_back_the_model(tmp_path):
    (tmp_path / "key").touch()
    limits = {"ulimits": {"core": 0, "nofile": {"soft": 0, "hard": 9}}, "memswap_limit": -1}
    limits["blkio_config"] = {"device_read_bps": [{"path": "/dev/sda", "rate": "1mb"}]}
    for service in (limits | {"image": "kv"}, limits | {"build": {"context": ".", "ssh": ["id=./key"]}}):
        model = Project.load(write_project(tmp_path, {"kv": service})).model
        (tmp_path / "again.yml").write_text(json.dumps(model))
        assert Project.load(tmp_path / "again.yml").model == model
        assert model["services"]["kv"]["ulimits"]["core"] == {"soft": 0, "hard": 0}


@pytest.mark.integration
@pytest.mark.parametrize(
    ("dockerfile", "count"),
    [
        ("FROM base", 1),
        ("from --platform=linux/amd64 docker.io/library/base:latest AS base\nFROM base", 1),
        ("ARG TAG=latest\nFROM base:${TAG}", 1),
        ("FROM debian\nCOPY --from=base / /\nRUN --mount=type=bind,from=base,target=/b true", 2),
        ("FROM debian AS base\nFROM base", 0),
        ("FROM base:1\nFROM kv", 0),
    ],
)
def test_a_dockerfile_names_our_build_of_its_base(tmp_path, dockerfile, count):
    (tmp_path / "Dockerfile").write_text(dockerfile + "\n")
    services = {"kv": {"image": "kv", "build": "."}, "z": {"image": "base", "build": "elsewhere"}}
    plan = _BuildPlan(Project.load(write_project(tmp_path, services)), tmp_path)
    plan.add("kv")
    text = Path(tmp_path, plan.builds["kv"]["build"]["dockerfile"]).read_text()
    assert ([*plan.builds], text.count("splitbrain-compose:")) == (["z", "kv"] if count else ["kv"], count)


def test_the_catalogue_knows_which_file_and_client_a_run_tested(file):
    cell, _ = parse_run_command(format_command(define(Options(system=file, env="docker", client="true 'a b'"), 1)))
    assert (cell.system, cell.client) == (file, "true 'a b'")


@pytest.mark.integration
@pytest.mark.parametrize("system", ["gone.yml", "gone.py"])
def test_no_test_is_exported_for_a_file_that_only_its_record_names(tmp_path, file, system):
    test = msgspec.structs.replace(define(Options(system=file, env="docker", nemesis="none"), 1), system=system)
    save(tmp_path / "artefact.json", build_artefact(test, None, ()))
    done = run(tmp_path, "export", "artefact.json", "--pytest", "test_it.py")
    assert (done.returncode, (tmp_path / "test_it.py").exists()) == (254, False)
    assert system in done.stderr


def test_an_exported_test_finds_the_file_and_the_client(file, tmp_path, monkeypatch):
    monkeypatch.chdir(os.path.dirname(file))
    os.symlink("/bin/true", "client")
    text = render_repeated_test(
        define(Options(system="compose.yml", env="docker", client="./client a"), 1), None, None, tmp_path
    )
    relative = os.path.relpath(".", tmp_path)
    assert f'system="{relative}/compose.yml"' in text
    assert f'client="./{relative}/client a"' in text


def test_shrinking_keeps_the_nodes(file):
    test = define(Options(system=file, env="docker"), 1)
    candidate = Candidate(3, 6, 100, False, (PlannedFault("kill", 0, 1, (1,)),), names=test.fixed_nodes)
    assert {simpler.nodes for simpler in candidate.list_simpler()} == {3}
    assert (candidate.apply_to(test).nodes, "start kill on kv2" in candidate.to_scenario()) == (test.nodes, True)


@pytest.mark.parametrize("axis", ["compose", "system"])
def test_a_plan_with_a_compose_file_runs_in_docker(tmp_path, axis):
    (tmp_path / "plan.toml").write_text(f'client = "./c"\nseeds.count = 1\naxes.{axis} = "a.yml"\n')
    plan = load_plan(tmp_path / "plan.toml", {})
    assert (plan.axes.system, plan.axes.env, plan.client) == (["a.yml"], ["docker"], "./c")


@pytest.mark.parametrize(("system", "compose"), [("kv.py", "a.yml"), (None, "raft")])
def test_the_flag_takes_only_a_compose_file_and_no_other_system(system, compose):
    with pytest.raises(UsageError):
        choose_system(system, compose)


@pytest.mark.slow
@pytest.mark.rotated
@pytest.mark.parametrize(
    ("marker", "compiler"),
    [("go.mod", "go"), ("Cargo.toml", "cargo"), ("pom.xml", "javac")],
    ids=["go", "rust", "java"],
)
def test_init_writes_a_client_that_speaks_the_protocol(tmp_path, marker, compiler):
    require_program(compiler)
    (tmp_path / marker).write_text("module kv\ngo 1.19\n" if compiler == "go" else "")
    file = tmp_path / "compose.yml"
    file.write_text(
        "services:\n  web: {image: web}\n" + "".join(f"  {n}: {json.dumps(s)}\n" for n, s in SERVICES.items())
    )
    before = file.read_text()
    done = json.loads(run(tmp_path, "init", "--compose", "compose.yml", "--json").stdout)
    assert file.read_text() == before
    subprocess.run(done["next"].partition("&&")[0], shell=True, cwd=tmp_path, check=True, timeout=600)
    file.write_text(before + done["section"])
    test = define(Options(system=str(file)), 1)
    assert (test.nodes, test.workload, SYSTEMS.find(test.system).port) == ((*SERVICES,), "cas-register", 7000)
    variables = {**os.environ, "SPLITBRAIN_ADDRESS": "a", "SPLITBRAIN_PORT": "1", "SPLITBRAIN_TIMEOUT_MS": "1000"}
    request = b'{"id":1,"f":"cas","args":[7,null,1]}\n{"id":2,"f":"status","args":[]}\n'
    output = subprocess.check_output(test.client_command.words, input=request, cwd=tmp_path, env=variables, timeout=60)
    assert [(reply["id"], reply["type"]) for reply in map(json.loads, output.splitlines()[1:])] == [
        (1, "fail"),
        (2, "fail"),
    ]
