"""No secret reaches a text file of an exported report, wherever it comes from and however a node prints it."""

import json
import os
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock
from urllib.parse import quote

import pytest
from hypothesis import given, settings

from support.machines.compose import require_compose
from support.processes.local_commands import run_command
from support.samples.made_up_secrets import MARK, SPELLINGS, assert_absent, secrets
from support.toys import crashing_store

pytestmark = pytest.mark.slow

RUN_SECRET = f"{MARK}&of-the-run"
ADAPTER = """
import json, os, pathlib, splitbrain

GIVEN = json.loads(pathlib.Path(__file__).with_name("given.json").read_text())


class Complaint(splitbrain.Check):
    def check(self, history, logs, nodes):
        return "refused " + os.environ["RUN_TOKEN"]


class Talkative(CrashingStore):
    checks = [Complaint]

    def variables(self, node, nodes):
        return GIVEN.get("variables", {})

    def files(self, node, nodes):
        return {**super().files(node, nodes), **GIVEN.get("files", {})}

    def command(self, node, nodes):
        return [*super().command(node, nodes), *GIVEN.get("arguments", [])]
"""


def format_dotenv(secret):
    escaped = secret.replace("\\", "\\\\").replace('"', '\\"').replace("$", "\\$")
    return f'DB_PASSWORD="{escaped}"\n'


ADAPTER_SOURCES = {
    "shell": lambda secret: {"shell": {"DB_PASSWORD": secret}, "arguments": [secret]},
    "url": lambda secret: {"shell": {"DB_URL": f"kv://app:{quote(secret, safe='')}@db"}, "files": {"a": repr(secret)}},
    "variables": lambda secret: {"variables": {"API_KEY": secret}},
    "option": lambda secret: {"arguments": ["--password", secret]},
    "file": lambda secret: {"files": {"kv.json": json.dumps({"password": secret})}},
}
COMPOSE_SOURCES = {".env": format_dotenv, "kv.env": format_dotenv, "licence": str}
PROJECT = {
    "x-splitbrain": {"nodes": ["n1"], "port": 7000, "client": ["true"]},
    "services": {"n1": {"image": "kv", "env_file": "kv.env", "secrets": ["licence"]}},
    "secrets": {"licence": {"file": "licence"}},
}


@pytest.fixture(scope="module")
def failed(tmp_path_factory):
    """A directory with a run that has quoted a secret that no export has."""
    directory = tmp_path_factory.mktemp("failed")
    (directory / "adapter.py").write_text(Path(crashing_store.__file__).read_text() + ADAPTER)
    (directory / "given.json").write_text("{}")
    (directory / "steps.toml").write_text('steps = ["wait up to 30s for an update", "start kill on n1"]')
    options = "--env local --nodes 1 --scenario steps.toml --time-limit 30 --rate 30 --seed 1 --directory run"
    with mock.patch.dict(os.environ, RUN_TOKEN=RUN_SECRET):
        done = run_command(directory, "run", "--system", "adapter.py:Talkative", *options.split())
    assert (done.returncode, "$RUN_TOKEN" in done.stdout) == (1, True), done.stdout + done.stderr
    return directory


def assert_export_hides(secret, directory, *options):
    with (directory / "run" / "n1" / "node.log").open("a") as log:
        log.writelines(f"ERROR as {name}: {spell(secret)}\n" for name, spell in SPELLINGS.items())
    report = directory / "report"
    done = run_command(directory, "export", "run", "--bug-report", report, *options)
    assert done.returncode == 0, done.stderr
    assert_absent(secret, done.stdout + done.stderr)

    assert (report / "timeline.txt").read_text().count("ERROR as ") >= len(SPELLINGS)
    for path in report.rglob("*"):
        if path.is_file() and path.suffix != ".gz":
            assert_absent(secret, path.read_text())


@pytest.mark.parametrize("source", ADAPTER_SOURCES)
@settings(max_examples=6)
@given(secret=secrets)
def test_no_secret_of_an_adapter_is_exported(failed, source, secret):
    inputs = ADAPTER_SOURCES[source](secret)
    with TemporaryDirectory() as scratch, mock.patch.dict(os.environ, inputs.get("shell", {})):
        directory = shutil.copytree(failed, Path(scratch, "copy"))
        (directory / "given.json").write_text(json.dumps(inputs))
        assert_export_hides(secret, directory, "--system", "adapter.py:Talkative")


@pytest.mark.parametrize("source", COMPOSE_SOURCES)
@settings(max_examples=4)
@given(secret=secrets)
def test_no_secret_of_a_compose_project_is_exported(failed, source, secret):
    require_compose()
    with TemporaryDirectory() as scratch:
        directory = shutil.copytree(failed, Path(scratch, "copy"))
        (directory / "compose.yml").write_text(json.dumps(PROJECT))
        for name, format_file in COMPOSE_SOURCES.items():
            (directory / name).write_text(format_file(secret) if name == source else "")
        assert_export_hides(secret, directory, "--compose", "compose.yml")
