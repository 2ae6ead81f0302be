"""The version of a system changes with its program, and with nothing that differs between the runs of a campaign."""

from __future__ import annotations

import json
from itertools import count

import pytest

from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.program import Program, SystemVersion, describe_programs
from support import SUPPORT
from support.processes.local_commands import run_command
from support.toys.single_server import SERVER

ADAPTER = """
import os, pathlib, secrets, splitbrain

HERE, TOKEN = pathlib.Path(__file__).parent, secrets.token_hex()

class Kv(splitbrain.System):
    settings = {"engine": ("a", "b")}

    def files(self, node, nodes):
        if len(nodes) < 5:
            raise ValueError("too few nodes")
        program = (HERE / f"{self.tuning['engine']}.py").read_text()
        return {
            "server.py": f"PEERS = {[peer.address for peer in nodes]}; DATA = {node.data!r}\\n{program}",
            "start.sh": f"cd {HERE} {os.getcwd()}",
            "cookie": secrets.token_hex(),
            "server.conf": TOKEN,
        }
"""


def derive_version(name, programs, image_ids):
    return SystemVersion(name, SYSTEMS.find(name)()).describe(programs, image_ids)


@pytest.fixture
def version(tmp_path, monkeypatch):
    """Return a function that gives the version of an adapter in a new checkout."""
    numbers = count()

    def derive(adapter=ADAPTER, a="one", b="two", image_ids=(), programs=()):
        checkout = tmp_path / str(next(numbers))
        checkout.mkdir()
        monkeypatch.chdir(checkout)
        for name, text in {"kv.py": adapter, "a.py": a, "b.py": b}.items():
            (checkout / name).write_text(text)
        return derive_version(str(checkout / "kv.py"), dict(programs), image_ids)

    return derive


def test_paths_and_secrets_do_not_change_the_version(version):
    assert version() == version()


@pytest.mark.integration
def test_the_adapter_each_of_its_programs_and_its_image_change_the_version(version):
    changes = [{}, {"adapter": f"{ADAPTER}\n"}, {"a": "1"}, {"b": "2"}, {"image_ids": ["1"]}, {"image_ids": ["2"]}]
    changes.append({"programs": {"n1": Program("3.5")}})
    assert len({version(**change) for change in changes}) == len(changes)


def test_an_image_that_the_tuning_chooses_does_not(version):
    adapter = f"{ADAPTER}    image = property(lambda self: self.tuning['engine'])\n"
    assert version(adapter, image_ids=["1"]) == version(adapter, image_ids=["2"])


def test_an_adapter_that_remembers_its_nodes_does_not_learn_of_the_imaginary_ones(version, tmp_path):
    adapter = ADAPTER.replace("        program = ", "        Kv.nodes = nodes\n        program = ")
    assert "+" in version(adapter)
    assert not hasattr(SYSTEMS.find(str(tmp_path / "0" / "kv.py")), "nodes")


def test_a_declared_version_is_used_as_it_is(version):
    assert version(f"{ADAPTER}    version = '7.1'\n", image_ids=["1"]) == "7.1"


def test_a_built_in_system_has_the_version_of_its_program_wherever_that_is():
    programs = {"n1": Program("3.4", "/a/etcd"), "n2": Program("3.4", "/b/etcd")}
    assert (derive_version("etcd", programs, ()), derive_version("raft", {}, ())) == ("3.4", "")
    assert [line.split()[-1] for line in describe_programs(programs)] == ["n1", "n2"]


@pytest.mark.slow
def test_a_campaign_over_nodes_and_tuning_has_one_version_until_the_program_is_edited(tmp_path):
    def list_versions(name, *axes):
        options = ["--system", "kv.py", "--env", "local", "--nemesis", "none", "--time-limit", 0.2, "--seeds", 1]
        run_command(tmp_path, "campaign", "--name", name, *axes, *options)
        return [
            json.loads(row.read_text())["system_version"] for row in tmp_path.glob(f"store/{name}-*/00?-1/row.json")
        ]

    (tmp_path / "kv.py").write_text(
        "import pathlib, runpy\n"
        f"class Kv(runpy.run_path({str(SUPPORT / 'toys' / 'single_server.py')!r})['SingleServer']):\n"
        "    def files(self, node, nodes):\n"
        "        return {'server.py': f'# {nodes} {self.tuning}\\n' + pathlib.Path('program').read_text()}\n"
    )
    (tmp_path / "program").write_text(SERVER)
    before = list_versions("before", "--nodes", "1,2")
    (tmp_path / "program").write_text(f"{SERVER}# edited")
    after = list_versions("after", "--nodes", 1)
    tuned = list_versions("tuned", "--nodes", 1, "--tuning", "endpoint=elsewhere")
    assert (before, after) == (before[:1] * 2, tuned)
    assert "" != before[0] != after[0]


COMMAND_ADAPTER = """
import pathlib, sys, splitbrain

HERE = pathlib.Path(__file__).parent
SERVER, SCRIPT, LOG = (str(HERE / name) for name in ("bin/server", "a script.py", "server.out"))

class Kv(splitbrain.System):
    settings = {"engine": ("a", "b")}

    def variables(self, node, nodes):
        return {"PATH": str(HERE / "bin")}

    def %s(self, node, nodes):
        return %s
"""


@pytest.mark.integration
@pytest.mark.parametrize(
    ("method", "answer", "program"),
    [
        ("command", "[SERVER, node.address, LOG]", "bin/server"),
        ("command", "['server', '--log', LOG]", "bin/server"),
        ("command", "['env', 'A=/b:/c', 'nice', '-n', '5', 'server', LOG]", "bin/server"),
        ("command", "['sh', '-c', f'cd {node.data} && exec server > {LOG}']", "bin/server"),
        ("command", "[SERVER] if self.tuning['engine'] == 'b' else ['missing']", "bin/server"),
        ("command", "[sys.executable, '-u', SCRIPT, LOG]", "a script.py"),
        ("command", "[node.python, SCRIPT]", "storage.py"),
        ("command", "['java', '-cp', f'/missing.jar:{HERE}/kv.jar', 'Main', LOG]", "kv.jar"),
        ("role_commands", "{'proxy': ['missing'], 'store': [SERVER]}", "bin/server"),
        ("upgrade_command", "[SERVER]", "bin/server"),
        ("upgrade_command", "{'store': [SERVER]}", "bin/server"),
    ],
)
def test_the_version_follows_a_commands_program_but_not_its_place_or_output(tmp_path, method, answer, program):
    def derive(checkout, edited="", image_ids=()):
        (tmp_path / checkout / "bin").mkdir(parents=True)
        files = dict.fromkeys(("bin/server", "storage.py", "kv.jar"), "") | {"server.out": checkout}
        files |= {"a script.py": "def serve():\n    import storage\n", "kv.py": COMMAND_ADAPTER % (method, answer)}
        for name, text in files.items():
            (tmp_path / checkout / name).write_text(text + "# edited" * (name == edited))
        (tmp_path / checkout / "bin/server").chmod(0o755)
        return derive_version(str(tmp_path / checkout / "kv.py"), {}, image_ids)

    assert derive("first") == derive("second") != derive("third", program)
    assert derive("in an image", "", ["1"]) == derive("in the same image", program, ["1"])


def test_an_interpreter_is_not_part_of_the_version(version):
    assert "+" not in version(COMMAND_ADAPTER % ("command", "['/bin/sh', '-c', f'sleep 1; {sys.executable} -V']"))


@pytest.mark.parametrize(("version", "declared"), [("1.2", "1.2"), (3, ""), (lambda self: "1.2", "")])
def test_only_a_string_declares_the_version_even_in_a_later_base(version, declared):
    mixin = type("Mixin", (), {"version": version})
    adapter = type("Adapter", (SYSTEMS["redis"], mixin), {})
    assert adapter.version is version
    assert SystemVersion("redis", adapter()).declared == declared
