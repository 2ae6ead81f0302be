"""What goes into the guest and what comes out, without starting QEMU."""

import io
import os
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.errors import UsageError
from splitbrain.harness.vm import mailbox
from splitbrain.harness.vm.contents import Contents, walk
from splitbrain.harness.vm.host import describe_missing_files
from splitbrain.harness.vm.needs import Needs, find_needs, normalize

ADAPTER = """
import os
from pathlib import Path
from splitbrain import System
HERE = Path(__file__).parent
class Own(System):
    extra_files = {extra}
    def files(self, node, nodes):
        return {{"server.py": (HERE / "server.py").read_text()}}
    def command(self, node, nodes):
        return [node.python, "server.py", os.environ.get("OWN_MODE", ""), f"--home={{HERE}}"]
    def client(self, node, nodes):
        import lazy
        node.run(["etcdctl", "version"])
"""


def create(directory, files):
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
        (directory / name).chmod(0o755)


def list_files(paths, directory):
    return {
        str(path.relative_to(directory)) for path in map(Path, paths) if directory in path.parents and path.is_file()
    }


def find_adapter_needs(system):
    test = normalize(define(Options(env="vm", system=str(system), nodes=1, nemesis="none"), 1))
    return test, find_needs(test)


@settings(max_examples=15, derandomize=True)
@given(st.lists(st.tuples(st.integers(0, 300_000), st.binary(max_size=9)), max_size=4), st.integers(0, 400_000))
def test_files_with_holes_come_back_unchanged(writes, size):
    with TemporaryDirectory() as source, TemporaryDirectory() as copy, Path(copy, "box").open("w+b") as box:
        Path(source, "n1").mkdir()
        Path(source, "link").symlink_to("/etc")
        with Path(source, name := "n1/\udcff\n").open("wb") as file:
            for offset, data in writes:
                os.pwrite(file.fileno(), data, offset)
            file.truncate(size)
        mailbox.pack(box, Path(source))
        mailbox.unpack(box, Path(copy), {})
        assert Path(copy, name).read_bytes() == Path(source, name).read_bytes()
        assert not os.path.lexists(f"{copy}/link")


@pytest.mark.integration
@pytest.mark.parametrize("name", ["../outside", "{}/outside"])
def test_the_guest_cannot_write_outside_its_run(tmp_path, name):
    (tmp_path / "run").mkdir()
    box = io.BytesIO(bytes(mailbox.ARCHIVE) + msgspec.json.encode([name.format(tmp_path).encode(), 1]) + b"\n\n")
    with pytest.raises(ValueError, match="outside"):
        mailbox.unpack(box, tmp_path / "run", {})
    assert os.listdir(tmp_path) == ["run"]


def test_a_script_brings_what_it_starts_but_no_directory_or_output(tmp_path):
    script = f"#!/bin/sh\n# ./secret\ncd {tmp_path}; rm {tmp_path}/*; $(dirname $0)/link -cp lib/* >{tmp_path}/log"
    create(tmp_path, {"start": script, **dict.fromkeys(["real/server", "lib/a.jar", "lib/key", "secret", "log"], "")})
    (tmp_path / "link").symlink_to("real/server")
    (contents := Contents()).add_command(["./start"], str(tmp_path))
    assert list_files(contents.paths, tmp_path) == {"start", "link", "real/server", "lib/a.jar"}


def test_a_directory_comes_without_hidden_files_stores_and_loops(tmp_path):
    create(tmp_path, dict.fromkeys(["a/b", ".env", "__pycache__/c", "runs/kv/20260102T030405.678Z/test.json"], ""))
    (tmp_path / "a/up").symlink_to("../..")
    assert list_files(walk(tmp_path), tmp_path) == {"a/b"}


def test_only_files_of_this_machine_that_the_guest_lacks_are_named(tmp_path):
    create(tmp_path, dict.fromkeys(["lacking", "copied", "mentioned"], ""))
    needs = Needs([f"{tmp_path}/copied"], {}, [], [], {}, {})
    harmless = f"{tmp_path}/copied, {tmp_path}/absent, /proc/version: No such file\nreading {tmp_path}/mentioned\n"
    assert describe_missing_files(harmless, needs) is None
    assert f"{tmp_path}/lacking" in describe_missing_files(f"open {tmp_path}/lacking: no such file", needs)
    assert "bin/tar" in describe_missing_files("sh: 1: tar: not found", needs)


@pytest.mark.slow
def test_the_guest_gets_what_the_adapter_uses_whatever_the_shell_is_like(tmp_path, monkeypatch):
    used = {"own.py": ADAPTER.format(extra=["lib/*.jar"]), "server.py": "import kazoo", "lazy.py": "", "lib/a.jar": ""}
    create(tmp_path, used | {"secret.py": "", "bin/other": "", "tmp/old": ""})
    monkeypatch.setenv("OWN_MODE", "fast")
    test, needs = find_adapter_needs(tmp_path / "own.py")
    assert list_files(needs.paths, tmp_path) == {*used}
    assert {"etcdctl", "kazoo"} <= {*map(os.path.basename, needs.paths)}
    assert needs.variables == {"OWN_MODE": "fast"}

    monkeypatch.chdir(tmp_path / "lib")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    monkeypatch.setenv("OWN_TOKEN", "secret")
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    subprocess.run([sys.executable, "-m", "compileall", "-q", tmp_path], check=True)
    assert find_adapter_needs("../own.py:Own") == (test, needs)

    monkeypatch.setenv("SPLITBRAIN_PASS_ENV", "OWN_T*")
    passed = {"OWN_TOKEN": "secret", "SPLITBRAIN_PASS_ENV": "OWN_TOKEN"}
    assert find_adapter_needs("../own.py:Own")[1].variables == {"OWN_MODE": "fast", **passed}


@pytest.mark.slow
@pytest.mark.parametrize(("extra", "named"), [(["lib/b.jar"], "lib/b.jar"), ("a.jar", "a.jar"), (["~"], "home")])
def test_bad_extra_files_are_named(tmp_path, monkeypatch, extra, named):
    monkeypatch.setenv("HOME", str(tmp_path))
    create(tmp_path, {"own.py": ADAPTER.format(extra=repr(extra)), "server.py": ""})
    with pytest.raises(UsageError, match=named):
        find_adapter_needs(tmp_path / "own.py")
