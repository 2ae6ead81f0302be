"""`reproduce.sh` for systems in containers: adapters with an image, and Compose projects."""

import json
import os
import secrets
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from support.machines.compose import find_shell_image, require_compose, run, write_project
from support.processes.waiting import eventually
from support.toys import restarted_store

pytestmark = pytest.mark.docker

ADAPTER = Path(restarted_store.__file__)
SERVER = ADAPTER.with_name("restarted_server.py")
COMPOSE = ("--compose", "compose.yml")
LOST_WRITE = ("--signature", "lost write")
"""A write that is interrupted after the crash may also leave the replicas apart."""
RESTART = ["wait up to 30s for an update", "wait 1s", "start kill on all", "stop kill", "wait 2s"]
PASSWORD = 'co$rrect-"horse"-${HOME}&\\staple'
SECRETS = {"DB_PASSWORD": PASSWORD, "API_TOKEN": "zq8Lw3vNc7Rt", "REQUIREPASS": "hunter2hunter2"}
CLIENT = """
import json, os, socket, sys
print(json.dumps({"type": "ready", "operations": ["read", "write"]}), flush=True)
for request in map(json.loads, sys.stdin):
    try:
        with socket.create_connection((os.environ["SPLITBRAIN_ADDRESS"], os.environ["SPLITBRAIN_PORT"]), 4) as node:
            node.sendall(json.dumps([request["f"], *request["args"]]).encode() + b"\\n")
            reply = {"type": "ok", **json.loads(node.makefile().readline())}
    except (OSError, ValueError) as error:
        reply = {"type": "info", "error": str(error)}
    print(json.dumps({"id": request["id"], **reply}), flush=True)
"""
DOCKERFILE = """
FROM {base}
RUN mkdir -p /srv/data /srv/conf && touch /srv/conf/node.conf && chown nobody /srv/data
VOLUME /srv/data
WORKDIR /srv
USER nobody
ENTRYPOINT ["python3", "-S"]
"""
IMAGE_ADAPTER = """
class Own(RestartedStore):
    image = "{image}"

    def role_commands(self, node, nodes):
        return dict(server=self.command(node, nodes)[2:], idle=["-c", "import time; time.sleep(999)"])

    def read_command(self, node, key):
        if self.tuning["bug"] != "tail":
            return None
        lines = f"map(json.loads, open('{{node.data}}/log'))"
        return ["python3", "-c", f"import json; print(dict({{lines}}).get({{key}}))"]
"""
ENTRY_POINT_ADAPTER = """
class Own(RestartedStore):
    image = "{image}"
    port = 7000

    def setup_commands(self, node, nodes):
        return [["sh", "-c", "mkdir conf && touch conf/node.conf"]]

    def command(self, node, nodes):
        return ["n1", "0.0.0.0", "7000", "none"]
"""
NAMED = ("service", "adapter")
"""What may name an image by a tag."""
COMPOSE_ADAPTER = """
from splitbrain import ComposeSystem

class Own(ComposeSystem):
    compose = "compose.yml"
    client = RestartedStore.client
    files = RestartedStore.files

    def setup_commands(self, node, nodes):
        return [["touch", f"{node.directory}/ready"]]

    def command(self, node, nodes):
        return ["/server.py", "replica", f"n{node.name[-1]}", node.address, str(node.port), "kv"]
"""


def docker(*arguments, **options):
    done = subprocess.run(["docker", *arguments], capture_output=True, text=True, check=True, timeout=120, **options)
    return done.stdout.split()


@pytest.fixture(scope="module")
def image():
    """An image with an entry point, a volume, and a user who is not root."""
    require_compose()
    tag = f"splitbrain-test-report:{secrets.randbelow(10**6)}"
    docker("build", "--tag", tag, "-", input=DOCKERFILE.format(base=find_shell_image()))
    yield tag
    docker("rmi", "--no-prune", tag)


def fail(directory, system, options="", steps=RESTART):
    shutil.copy(SERVER, directory)
    (directory / "client.py").write_text(CLIENT)
    (directory / "steps.toml").write_text(f"steps = {json.dumps(steps)}")
    common = "--env docker --scenario steps.toml --time-limit 1 --rate 100 --concurrency 3 --seed 1 --directory run"
    limits = "--operation-timeout 5 --recovery-timeout 10"
    # The script needs the subnet of the run, and other tests would take the default one in the meantime.
    subnet = f"--subnet 10.213.{secrets.choice(range(64, 255))}.0/24"
    done = run(directory, "run", *system, *f"{common} {limits} {subnet} {options}".split(), SPLITBRAIN_NO_SHRINK="1")
    assert done.returncode == 1, done.stdout + done.stderr


def export(directory, system, name="report", options=()):
    done = run(directory, "export", "run", *system, *options, "--bug-report", name, "--json", "--verify")
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout)["outcome"] == "not tried"
    return directory / name


def start(report, **variables):
    scratch = report.with_name(f"copies of {report.name}")
    scratch.mkdir(exist_ok=True)
    inherited = {name: value for name, value in os.environ.items() if name.startswith(("DOCKER_", "PATH", "HOME"))}
    environment = {**inherited, "TMPDIR": str(scratch), **variables}
    command = ["sh", "-x", report / "reproduce.sh"]  # the trace has the name of the project
    return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def finish(script, status):
    """Check the script's status and its clean-up, and return its output."""
    output, trace = script.communicate(timeout=300)
    assert script.returncode == status, output + trace
    project = trace.partition("REPORT_PROJECT=")[2].split()[0]
    for listing in ("ps --all", "volume ls", "network ls", "image ls"):
        assert project not in " ".join(docker(*listing.split()))
    return output


def read_images(directory):
    return json.loads((directory / "run" / "results.json").read_text())["images"]


def write_files(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)


def describe_node(image, bug, port=7000):
    command = ["/server.py", bug, "n1", "0.0.0.0", str(port), "none"]
    return {"image": image, "command": command, "volumes": [f"./{SERVER.name}:/server.py:ro"]}


@pytest.mark.rotated
@pytest.mark.parametrize(("nodes", "bug", "status"), [(1, "exit", 1), (3, "greeting", 1), (1, "tail", 0)])
def test_an_image_runs_as_in_the_test(tmp_path, image, nodes, bug, status):
    """With `tail`, the adapter's command reads the intact log in the container, and so does not see the failure."""
    (tmp_path / "own.py").write_text(ADAPTER.read_text() + IMAGE_ADAPTER.format(image=image))
    workload = "register" if nodes == 1 else "eventual-register"
    system = ("--system", "own.py:Own")
    fail(
        tmp_path,
        system,
        f"--nodes {nodes} --tuning bug={bug} --workload {workload}",
    )
    finish(start(export(tmp_path, system)), status)
    assert not any((tmp_path / "copies of report").iterdir())


@pytest.mark.rotated
def test_the_commands_of_a_docker_run_need_consent_and_get_its_addresses(tmp_path):
    system = ("--system", str(ADAPTER))
    fail(tmp_path, system, "--nodes 3 --tuning bug=greeting --workload eventual-register")
    report = export(tmp_path, system)
    for variables, status in (({}, 2), ({"RUN_HERE": "1"}, 1)):
        done = subprocess.run([report / "reproduce.sh"], env=variables, capture_output=True, timeout=120)
        assert done.returncode == status, done.stdout


@pytest.mark.rotated
def test_each_node_is_asked_at_its_own_port(tmp_path, image):
    services = {"a": describe_node(image, "none", 7001), "b": describe_node(image, "none", 7002)}
    section = {"nodes": ["a", "b"], "port": {"a": 7001, "b": 7002}, "client": ["python3", "client.py"]}
    write_project(tmp_path, services, section)
    fail(tmp_path, COMPOSE, "--workload eventual-register")  # nothing is replicated
    finish(start(export(tmp_path, COMPOSE, options=LOST_WRITE)), 1)

    for file in tmp_path.glob("run/*/crash-*"):
        file.unlink()
    report = export(tmp_path, COMPOSE, "without-crashes")
    assert (report / "README.md").exists()
    assert not (report / "reproduce.sh").exists()


@pytest.mark.rotated
def test_replicas_of_a_built_image_are_asked_through_the_adapter(tmp_path, image):
    (tmp_path / "Dockerfile").write_text(f"FROM {image}\nCOPY {SERVER.name} /server.py\n")
    (tmp_path / "own.py").write_text(ADAPTER.read_text() + COMPOSE_ADAPTER)
    write_project(tmp_path, {"kv": {"build": "."}}, {"nodes": ["kv"], "port": 7000})
    system = ("--system", "own.py:Own")
    fail(tmp_path, system, "--nodes 3 --workload eventual-register")
    report = export(tmp_path, system, options=LOST_WRITE)
    assert "kv-3: read(" in finish(start(report), 1)

    built = read_images(tmp_path)["kv"]
    assert built in (report / "README.md").read_text()
    docker("rmi", built)
    assert built in finish(start(report), 2)
    assert not (export(tmp_path, system, "without-image") / "reproduce.sh").exists()


@pytest.fixture
def build_server(tmp_path, image):
    """Return a function that builds the server under one tag, with or without its bug, and returns the id."""
    tag = f"{image}-{secrets.token_hex(4)}"
    built = []

    def build(bug):
        shutil.copy(SERVER, tmp_path)
        lines = [f"FROM {image}", f"LABEL test={tag}", f"COPY {SERVER.name} /server.py"]
        lines += [f'ENTRYPOINT ["python3", "/server.py", "{bug}"]', 'CMD ["n1", "0.0.0.0", "7000", "none"]']
        (tmp_path / "Dockerfile").write_text("\n".join(lines))
        built.extend(docker("build", "--quiet", "--tag", tag, tmp_path))
        docker("tag", tag, f"{tag}-{bug}")  # some engines delete an image that loses its only tag
        return built[-1]

    build.tag = tag
    yield build
    if left := docker("images", "--quiet", "--filter", f"label=test={tag}"):
        docker("rmi", "--force", *dict.fromkeys(left))


@pytest.mark.parametrize("kind", ["built", *(pytest.param(kind, marks=pytest.mark.rotated) for kind in NAMED)])
def test_the_script_starts_the_build_that_failed_unless_the_reader_chooses_another(tmp_path, build_server, kind):
    build_server("exit")
    system = COMPOSE
    source = {"build": "."} if kind == "built" else {"image": build_server.tag}
    write_project(tmp_path, {"kv": source}, {"nodes": ["kv"], "port": 7000, "client": ["python3", "client.py"]})
    if kind == "adapter":
        (tmp_path / "own.py").write_text(ADAPTER.read_text() + ENTRY_POINT_ADAPTER.format(image=build_server.tag))
        system = ("--system", "own.py:Own", "--nodes", "1")
    fail(tmp_path, system, "--workload register", steps=RESTART[:-1])
    (recorded,) = read_images(tmp_path).values()
    early = export(tmp_path, system[:2], "early")

    fixed = build_server("none")
    if kind == "built":
        assert run(tmp_path, "run", *system, "--nemesis", "none", "--time-limit", "0.1").returncode != 1
    late = export(tmp_path, system[:2], "late")
    for report in (early, late):
        assert recorded not in finish(start(report), 1)
    verdict = finish(start(late, REPRODUCE_IMAGE_1=build_server.tag), 0).splitlines()[-1]
    assert fixed in verdict
    assert recorded in verdict

    docker("rmi", "--force", recorded)
    for report in (early, export(tmp_path, system[:2], "gone")):
        assert f"docker save {recorded}" in finish(start(report), 2)


@pytest.mark.parametrize("stored", [{}, {"kv": "registry.invalid/kv"}], ids=["earlier release", "no id"])
def test_without_a_recorded_id_the_reader_must_choose_the_image(team, tmp_path, image, stored):
    directory = Path(shutil.copytree(team, tmp_path / "team", symlinks=True))
    results = json.loads((directory / "run/results.json").read_text())
    del results["images"]["kv"]
    results["images"] |= stored
    (directory / "run/results.json").write_text(json.dumps(results))
    report = export_with_key(directory, "unrecorded")
    assert "registry.invalid" not in (report / "reproduce.sh").read_text()
    assert "REPRODUCE_IMAGE_1" in finish(start(report, **SECRETS), 2)
    if not stored:
        assert image in finish(start(report, REPRODUCE_IMAGE_1=image, **SECRETS), 1).splitlines()[-1]


@pytest.mark.rotated
def test_a_project_that_is_mounted_as_a_whole_ships_neither_data_nor_runs(tmp_path):
    files = {"conf/node.conf": "10.99.7.5", "data/precious": "private", ".netrc": "private", "pin": "zq8Lw3vNc7Rt"}
    write_files(tmp_path, files)
    command = f"exec python3 {SERVER.name} tail n1 $$(cat conf/node.conf) 7000 none"
    node = {"image": find_shell_image(), "command": ["sh", "-c", command], "working_dir": "/app", "volumes": [".:/app"]}
    node |= {"networks": {"default": {"ipv4_address": "10.99.7.5"}}, "secrets": ["pin"], "hostname": "first"}
    sidecar = {"image": node["image"], "command": ["sleep", "1d"], "network_mode": "service:kv", "volumes_from": ["kv"]}
    client = {"service": "sidecar", "command": ["python3", "/app/client.py"]}
    section = {"nodes": ["kv"], "port": 7000, "data": ["/app/data"], "client": client}
    networks = {"default": {"ipam": {"config": [{"subnet": "10.99.7.0/24"}]}}}
    services = {"kv": node, "sidecar": sidecar}
    write_project(tmp_path, services, section, networks=networks, secrets={"pin": {"file": "pin"}})
    fail(tmp_path, COMPOSE, "--workload register")

    report = export(tmp_path, COMPOSE)
    assert not {path.name for path in report.rglob("*")} & {"precious", ".netrc", "pin", "results.json"}
    finish(start(report, PIN="another"), 1)
    assert os.listdir(tmp_path / "data") == ["precious"]


@pytest.fixture(scope="module")
def team(tmp_path_factory, image):
    """A failed run of a project with secrets, helpers, a client in a service, and data on this machine."""
    directory = tmp_path_factory.mktemp("team")
    files = {
        ".env": f"DB_PASSWORD='{PASSWORD}'\nAPI_TOKEN={SECRETS['API_TOKEN']}\n",
        "conf/node.conf": f"requirepass {SECRETS['REQUIREPASS']}\n",
        "conf/tls.key": "not for strangers",
        "conf/start.sh": '#!/bin/sh -e\nprintenv DB_PASSWORD PRICE\ncat /run/secrets/api /made/file\nexec python3 "$@"',
        "data/precious": "the team's own",
    }
    write_files(directory, files)
    (directory / "conf/start.sh").chmod(0o755)

    node = describe_node(image, "tail")
    node["volumes"] += ["./conf:/srv/conf", "./data:/srv/data", "made:/made:ro", "/spool"]
    node |= {"entrypoint": ["conf/start.sh"], "secrets": ["api"], "ports": ["127.0.0.1:29517:7000"]}
    node["environment"] = {"DB_PASSWORD": "${DB_PASSWORD}", "PRICE": "$$5 `é`\n$${PATH}"}
    node["depends_on"] = {"maker": {"condition": "service_completed_successfully"}}
    node["depends_on"]["cache"] = {"condition": "service_healthy"}
    idle = {"image": find_shell_image(), "command": ["sleep", "1d"]}
    services = {
        "kv": node,
        "maker": idle | {"command": ["sh", "-c", "echo > /made/file"], "volumes": ["made:/made"]},
        "cache": idle | {"healthcheck": {"test": ["CMD", "true"]}},
        "seeder": idle | {"command": ["true"], "depends_on": ["kv"]},
        "monitor": idle | {"depends_on": ["kv"], "restart": "always"},
        "tools": idle | {"volumes": ["./client.py:/client.py"], "depends_on": ["kv"]},
    }
    section = {"nodes": ["kv"], "port": 7000, "client": {"service": "tools", "command": ["python3", "/client.py"]}}
    write_project(directory, services, section, volumes={"made": {}}, secrets={"api": {"environment": "API_TOKEN"}})
    fail(directory, COMPOSE, "--workload register")
    return directory


def export_with_key(team, name):
    report = export(team, COMPOSE, name)
    (report / "mounted-files/project/conf/tls.key").write_text("the reader's own")
    return report


def test_a_project_gets_its_values_unchanged_and_leaves_the_teams_data_alone(team):
    finish(start(export_with_key(team, "complete"), KEEP_COPY="1", **SECRETS), 1)
    (copy,) = (team / "copies of complete").iterdir()
    assert f"{PASSWORD}\n$5 `é`\n${{PATH}}\n{SECRETS['API_TOKEN']}" in (copy / "kv/node.log").read_text()
    assert (copy / "mounted-files/project/conf/node.conf").read_text() == (team / "conf/node.conf").read_text()
    assert os.listdir(team / "data") == ["precious"]
    services = json.loads((copy / "compose.json").read_text())["services"]
    assert "seeder" not in services
    assert "ports" not in services["kv"]


def test_the_reader_s_proxies_reach_no_container(team, tmp_path):
    proxy = "http://127.0.0.1:9"
    (tmp_path / "config.json").write_text(json.dumps({"proxies": {"default": {"httpProxy": proxy}}}))
    plugins = Path(os.environ.get("DOCKER_CONFIG", Path.home() / ".docker"), "cli-plugins")
    (tmp_path / "cli-plugins").symlink_to(plugins)
    report = export_with_key(team, "proxies")
    (report / "mounted-files/project/conf/start.sh").write_text('#!/bin/sh\nenv | grep -i _proxy= || exec python3 "$@"')
    finish(start(report, DOCKER_CONFIG=str(tmp_path), https_proxy=proxy, **SECRETS), 1)


@pytest.mark.rotated
def test_compose_1_is_refused(team, tmp_path):
    docker_without_compose = f'[ "$1" != compose ] && exec {shutil.which("docker")} "$@"'
    for name, command in (("docker", docker_without_compose), ("docker-compose", "echo 1.29.2")):
        (tmp_path / name).write_text(f"#!/bin/sh\n{command}\n")
        (tmp_path / name).chmod(0o755)
    script = start(export_with_key(team, "old"), PATH=f"{tmp_path}:{os.environ['PATH']}", **SECRETS)
    assert "Compose 2" in finish(script, 2)


def test_secrets_and_keys_stay_out_and_are_asked_for(team):
    report = export(team, COMPOSE)
    text = "".join(path.read_text(errors="replace") for path in report.rglob("*") if path.is_file())
    for private in (*SECRETS.values(), "horse", "not for strangers", str(team)):
        assert private not in text
    assert "conf/tls.key" in (report / "README.md").read_text().partition("```sh")[0]
    assert "conf/tls.key" in finish(start(report, **SECRETS), 2)


@pytest.mark.rotated
@pytest.mark.parametrize("helper", ["maker", "cache"])
def test_a_helper_that_fails_is_no_reproduction(team, tmp_path, helper):
    directory = Path(shutil.copytree(team, tmp_path / "team", symlinks=True))
    model = json.loads((directory / "compose.yml").read_text())
    model["services"][helper]["command"] = ["false"]
    model["services"]["kv"]["depends_on"]["cache"]["condition"] = "service_started"
    (directory / "compose.yml").write_text(json.dumps(model))
    assert helper in finish(start(export_with_key(directory, "broken"), **SECRETS), 2)


def test_a_signal_while_compose_creates_containers_leaves_nothing(team):
    script = start(export_with_key(team, "interrupted"), **SECRETS)
    copies = team / "copies of interrupted"
    eventually("Compose starts", lambda: any(copies.glob("*/.state/compose.json")), 120)
    script.send_signal(signal.SIGTERM)
    finish(script, 2)
    assert not any(copies.iterdir())


def test_what_was_not_saved_rules_out_a_verdict_or_the_script(team, tmp_path):
    directory = Path(shutil.copytree(team, tmp_path / "team", symlinks=True))
    model = json.loads((directory / "compose.yml").read_text())
    model["services"]["cache"]["volumes"] = ["kept:/kept"]
    model["volumes"]["kept"] = {"external": True}
    (directory / "compose.yml").write_text(json.dumps(model))
    failure = json.loads((export(directory, COMPOSE, "doubtful") / "failure.json").read_text())
    assert "cache" in failure["symptom"]["doubt"]

    model["services"]["cache"]["volumes"] = ["kept:/kept:ro"]
    (directory / "compose.yml").write_text(json.dumps(model))
    assert not (export(directory, COMPOSE, "external") / "reproduce.sh").exists()
