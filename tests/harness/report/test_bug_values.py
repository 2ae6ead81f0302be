"""A bug report shows no secret, its script restores each one exactly, and its search names those that remain."""

import gzip
import io
import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from unittest import mock
from urllib.parse import quote
from zlib import crc32

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain import System
from splitbrain.harness.report.bug import leaks
from splitbrain.harness.report.bug.values import Values
from splitbrain.harness.safety.inventory import Inventory
from splitbrain.harness.safety.variables import Occurrence
from splitbrain.harness.stored_runs.occurrences import find_occurrences
from splitbrain.harness.systems.description import describe_nodes
from support.samples.made_up_secrets import SPELLINGS, assert_absent, one_line_secrets, secrets

MADE_UP = "Made-up-7391"
NOWHERE = Path("/nonexistent/report")


@pytest.fixture(autouse=True, scope="module")
def empty_shell():
    with mock.patch.dict(os.environ, clear=True):
        yield


def create(directory=NOWHERE, shell=(), *, run=NOWHERE, stored=(), **answers):
    """Return the values of an adapter whose methods give these answers. It has no file, so that none is read."""
    answers = {"command": ["kvserver"], **answers}
    methods = {name: mock.Mock(side_effect=answer) for name, answer in answers.items() if callable(answer)}
    methods |= {name: mock.Mock(return_value=answer) for name, answer in answers.items() if not callable(answer)}
    system = type("Kv", (System,), {"__module__": "builtins", **methods})()
    nodes = describe_nodes(system, ["n1", "n2"], directory, "loopback")
    with mock.patch.dict(os.environ, shell):
        values = Values(system, nodes, run, SimpleNamespace(variables=stored, passed_variables=None), directory)
    values.nodes = nodes
    return values


def execute(values, directory, commands, variables, shell="sh"):
    lines = [*values.format_preamble(), *commands]
    assert all(line.isprintable() for line in lines)
    script = directory / "script.sh"
    script.write_text("\n".join(lines))
    variables = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}", "REPORT": str(directory), **variables}
    return subprocess.run([shell, "-eu", script], env=variables, capture_output=True, cwd="/", timeout=60)


@settings(max_examples=25)
@given(secrets)
def test_a_secret_is_hidden_in_every_spelling(secret):
    values = create(shell={"PW": secret})
    for spell in SPELLINGS.values():
        for line in f"got {spell(secret)} there".split("\n"):
            assert_absent(secret, values.hide(line))


@settings(max_examples=25)
@given(one_line_secrets, st.sampled_from(["kv://app:{}@db/x", "kv://:{}@a:1,b:2", "kv://db?password={}&x=1"]))
def test_the_password_of_a_url_is_hidden_by_itself(secret, url):
    values = create(shell={"KV_URL": url.format(quote(secret, safe=""))})
    assert values.hide(f"got {secret} there") == "got $KV_URL_PASSWORD there"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("1 pin=4711 pin%3D4711 47110", "1 pin=$PIN pin%3D$PIN 47110"),
        ("second-line-of-it first-line-o...", "$CERTIFICATE $CERTIFICATE..."),
        ("Made-up\\u00...", "$PW\\u00..."),
        ("...91-xyz there", "...$PW there"),
        ("(Made-up&7391) and", "($PW) and"),
        ("Made-up words", "Made-up words"),
        ("/home/somebody/kv", "$HOME/kv"),
        (f"{NOWHERE}/n1", "$REPORT/n1"),
    ],
)
def test_remains_of_values_are_hidden_but_coincidences_are_not(line, expected):
    shell = {"PIN": "4711", "DEBUG": "1", "PW": "Made-up&7391-xyz", "HOME": "/home/somebody"}
    assert create(shell={**shell, "CERTIFICATE": "first-line-of-it\nsecond-line-of-it"}).hide(line) == expected


@pytest.mark.parametrize(
    "template",
    [
        *("kv://app:X@db", "app:X@tcp(db)/x", "kv://db?user=a&password=X&b=c", "host=db password=X user=a"),
        *("Server=db;Pwd=X;User Id=a", "-v --password X -q", "-server -Dkv.ssl.keyStorePassword=X", "--user app:X"),
        *("port 1\nrequirepass X\n", "db:\n  password: X # mine", '{"apiKey": "X"}', "<password>X</password>"),
        *("CREATE USER a IDENTIFIED BY 'X';", "Authorization: Bearer X", "mysql -uroot -pX", "redis-cli -a X ping"),
        "<name>db.password</name><value>X</value>",
        "secret: |\n  X\n",
        "user app on >X ~* +@all",
        "get(url, auth=('app', 'X'))",
    ],
)
def test_a_credential_is_found_in_each_source(template):
    text = template.replace("X", MADE_UP)
    sources = {
        "shell": {"OPTIONS": text},
        "variables": {"OPTIONS": text},
        "files": {"kv.conf": text},
        "setup_commands": [text],
    }
    for source, answer in sources.items():
        assert MADE_UP not in create(**{source: answer}).hide(f"got {MADE_UP}"), source


@pytest.mark.parametrize("secret", ["Made/up+7391=", "Made@up&7391", "Made#up?{a}", "Made'up:7391"])
@pytest.mark.parametrize("text", ["kv://app:X@db/x?a=b", "kv://app:X@a:1,kv://app:X@b:1"])
def test_the_password_of_a_url_need_not_be_escaped(secret, text):
    assert create(shell={"URL": text.replace("X", secret)}).hide(secret) == "$URL_PASSWORD"


@pytest.mark.parametrize(
    "arguments",
    [["--password", "made up;'x"], ["--db-password=made up;'x", "next"], ["-c", "kv --password 'made up;'\\''x'"]],
)
def test_a_credential_in_an_argument_reaches_to_its_end(arguments):
    assert create(command=["kvserver", *arguments]).hide("made up;'x") == "$PASSWORD"


def test_a_system_without_secrets_needs_no_variable(tmp_path):
    def list_variables(node, nodes):
        return {
            "PEERS": ",".join(f"{peer.name}=http://{peer.address}:{peer.port}" for peer in nodes),
            "TLS_KEY": f"{node.directory}/tls",
            "JAVA_OPTS": "-Xmx512m -XX:MaxGCPauseMillis=2000",
            "MAX_KEYS": "100000",
            "AUTH_METHOD": "trust",
            "PING_INTERVAL": "1000",
            "INITIAL_CLUSTER_TOKEN": "kv-cluster-1",
            "GREETING": "a & 'b'\n`c`",
        }

    shell = {"PWD": str(tmp_path.parent), "LANG": "en_US.UTF-8", "KV_BINARY": "/opt/kv/bin/kv", "BIND": "127.0.0.1"}
    files = {
        "server.py": 'token = self.next_token\nconnect(password=given)\nprint(f"token={token}", "bad token: ", "x")',
        "kv.conf": "# The password must be long\npassword_file /etc/kv\nrequire-token: false\npassword=$GIVEN",
    }
    values = create(tmp_path, shell, variables=list_variables, files=files)
    values.format_variables(values.nodes[0])
    assert [values.quote(word) for word in shell.values()] == list(shell.values())
    assert [values.write_file(tmp_path / name, text) for name, text in files.items()] == [[], []]
    assert (values.needed, values.search().leaks) == ({}, {})


def test_an_ordinary_word_as_a_password_garbles_nothing_and_is_not_claimed(tmp_path):
    values = create(tmp_path, {"PW": "kvserver"})
    line = values.hide("kvserver has password=kvserver")
    assert (line, values.quote("/bin/kvserver"), values.needed) == ("kvserver has password=$PW", "/bin/kvserver", {})
    (tmp_path / "log").write_text(line)
    assert values.search()[:3] == ({"log": ["PW"]}, [], [])


def assert_restored(values, directory, text, variables=None, shell="sh"):
    """Pass the text as a file and as an argument. By default, the reader exports what the report asks for."""
    path = directory / "n1" / "a b.conf"
    commands = [*values.write_file(path, f"{text}\0\r\n{text}") * 2, f"printf %s {values.quote(text)}"]
    (directory / "commands").write_text("\n".join([*values.format_preamble(), *commands]))
    assert values.search().leaks == {}
    published = "".join(file.read_text() for file in directory.rglob("*") if file.is_file())

    done = execute(values, directory, commands, variables or values.needed, shell)
    assert (done.stdout.decode(), done.stderr) == (text, b"")
    assert path.read_bytes().decode() == f"{text}\0\r\n{text}"
    return published


@pytest.mark.slow
@settings(max_examples=60)
@given(secrets, st.sampled_from(sorted(SPELLINGS)), st.sampled_from(["sh", "bash"]), st.text("a$'\"\\\n\t`@é%"))
def test_any_text_arrives_unchanged(secret, spelling, shell, around):
    with TemporaryDirectory(prefix="a report ") as name:
        text = f"{around} {SPELLINGS[spelling](secret)} {name}/n1 {around}"
        values = create(Path(name), {"PW": secret}, files={"kv.conf": text})
        assert_absent(secret, assert_restored(values, Path(name), text, shell=shell))


@pytest.mark.integration
def test_the_run_s_variables_suffice_for_their_parts_and_escaped_forms(tmp_path):
    secret = "Made&up `7391' \"$x\\ä"
    shell = {"KV_URL": f"kv://app:{quote(secret)}@db", "KV_TOKEN": "made-up\n```\nlines\n"}
    text = f"{json.dumps({'password': secret})}\nBasic {SPELLINGS['basic'](secret)} @KV_URL@ {shell['KV_TOKEN']}"
    values = create(tmp_path, shell, files={"kv.conf": text}, variables={"AUTH": f"app:{secret}"})
    values.format_variables(values.nodes[0])
    assert "7391" not in assert_restored(values, tmp_path, text, shell)
    assert values.needed == shell


def test_each_node_gets_its_own_value_and_a_missing_one_stops_the_script(tmp_path):
    values = create(tmp_path, variables=lambda node, _: {"PW": f"{MADE_UP}-{node.name}"})
    commands = [f"env {values.format_variables(node)[0]} printenv PW" for node in values.nodes]
    assert execute(values, tmp_path, commands, values.needed).stdout.decode() == f"{MADE_UP}-n1\n{MADE_UP}-n2\n"
    done = execute(values, tmp_path, commands, {"PW": "other"})
    assert (done.returncode, done.stdout, b"PW_2" in done.stderr) == (2, b"", True)


def test_copied_code_gets_the_variables_that_it_reads(tmp_path):
    code = "connect(os.environ['PW'], os.getenv('MODE'), os.environ['HOME'], token='Made-up-too-1')"
    code += "\nos.getenv('http_proxy')"
    with mock.patch.dict(os.environ, PW=MADE_UP, MODE="a b", HOME="/home/somebody", http_proxy="http://proxy:3128"):
        values = create(tmp_path)
        commands = values.write_file(tmp_path / "kv.py", code, is_source=True)
    assert values.needed == {"PW": MADE_UP, "TOKEN": "Made-up-too-1"}
    assert values.search() == ({}, [], ["PW", "TOKEN"], ["templates/kv.py.sh"])
    assert execute(values, tmp_path, [*commands, "printenv MODE http_proxy"], values.needed).stdout == b"a b\n"
    assert (tmp_path / "kv.py").read_text() == code


@pytest.mark.parametrize("file", ["n1/node.log", "n1/output.jsonl", "n1/crash-1.json", "history.jsonl", "results.json"])
def test_a_value_that_only_the_run_had_is_hidden(tmp_path, file):
    secret = 'Made"up-ä7391'
    record = {"errors": {f"é refused {secret}": 1}}
    (tmp_path / "n1").mkdir()
    (tmp_path / file).write_text(json.dumps(record, indent=3))
    inventory = Inventory()
    inventory.add_variables([("KV_URL", f"kv://app:{quote(secret)}@db")])
    stored = find_occurrences(tmp_path, inventory.values)
    if file == "results.json":  # as an earlier release has noted it
        text = f"é refused {secret}".encode()
        stored = [Occurrence("KV_URL_PASSWORD", file, len("é refused ".encode()), len(secret.encode()), crc32(text))]
    assert create(run=tmp_path, stored=stored).hide(f"refused {secret}") == "refused $KV_URL_PASSWORD"


def test_a_stored_run_chooses_no_variable_of_the_script_and_no_other_file(tmp_path):
    (tmp_path / "history.jsonl").write_text(MADE_UP)
    (tmp_path / "other").write_text("Other-file-1")
    stored = [
        Occurrence("BASH_ENV", "history.jsonl", 0, 12),
        Occurrence("PW", "other", 0, 12),
        Occurrence("PW", "history.jsonl", 2**63 - 1, 12),
    ]
    values = create(run=tmp_path, stored=stored)
    assert (values.quote(MADE_UP), values.hide("Other-file-1"), values.needed) == (MADE_UP, "Other-file-1", {})


def pack(content=b"", **attributes):
    member = tarfile.TarInfo("data/file")
    for name, value in {"size": len(content), **attributes}.items():
        setattr(member, name, value)
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        archive.addfile(tarfile.TarInfo("data/first"))
        archive.addfile(member, io.BytesIO(content))
        archive.addfile(tarfile.TarInfo("data/last"))
    return packed.getvalue()


def search(directory, name, content):
    values = create(directory, {"PW": MADE_UP, "OTHER_PW": "Another-4242", "UNUSED_PW": "Unused-1717"})
    values.hide(f"{MADE_UP} Another-4242")
    (directory / name).write_bytes(content)
    return values.search()[:3]


@pytest.mark.parametrize(
    ("member", "shown"),
    [
        ({"content": b"\xff\xc3\xa4" * 1000 + MADE_UP.encode().hex().encode()}, "data/file"),
        ({"content": bytes((1 << 20) - 1030) + MADE_UP.encode()}, "data/file"),  # across two chunks
        ({"name": f"data/{MADE_UP}"}, "data/$PW"),
        ({"type": tarfile.SYMTYPE, "linkname": MADE_UP}, "data/file"),
        ({"pax_headers": {"SCHILY.xattr.user.note": MADE_UP}}, "data/file"),
    ],
)
def test_the_search_names_the_member_of_an_archive(tmp_path, member, shown):
    assert search(tmp_path, "a.tar.gz", pack(**member)) == ({f"a.tar.gz ({shown})": ["PW"]}, [], ["OTHER_PW"])


def test_the_search_covers_the_names_of_files(tmp_path):
    assert search(tmp_path, f"{MADE_UP}.txt", b"")[0] == {"$PW.txt": ["PW"]}


def test_nothing_is_claimed_if_something_cannot_be_searched(tmp_path, monkeypatch):
    huge_header = pack(pax_headers={"comment": "x" * (2 << 20)})
    for content in (pack()[:-20], b"no archive", huge_header):
        assert search(tmp_path, "a.tar.gz", content) == ({}, ["a.tar.gz"], [])
    assert search(tmp_path, "a.tar.gz", pack(gzip.compress(b"x"))) == ({}, ["a.tar.gz (data/file)"], [])
    monkeypatch.setattr(leaks, "_MAX_FILE_BYTES", 1000)
    assert search(tmp_path, "a.tar.gz", pack(bytes(2000))) == ({}, ["a.tar.gz"], [])
