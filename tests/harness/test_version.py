"""Each build is newer than those of earlier commits, so that `pip install` replaces them."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from support import ROOT

PACKAGED = ("checkers", "harness", "raft_impl", "src", "docker", "scripts", "pyproject.toml", "README.md", "LICENSE")
Version = pytest.importorskip("packaging.version").Version
pytest.importorskip("hatchling", reason="builds the package")

NOON = "2026-12-24T12:00:00Z"
GIT = {name: value for role in ("AUTHOR", "COMMITTER") for name, value in (
    (f"GIT_{role}_NAME", "a"), (f"GIT_{role}_EMAIL", "a@example.org"), (f"GIT_{role}_DATE", NOON))}  # fmt: skip


def run(*command: object, cwd: Path, **variables: str) -> str:
    done = subprocess.run(
        [str(word) for word in command],
        cwd=cwd,
        env={**os.environ, **GIT, **variables},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def version_of_build(directory: Path) -> Version:
    return Version(run(sys.executable, "-m", "hatchling", "version", cwd=directory))


def commit(directory: Path, date: str = NOON) -> None:
    run("git", "add", "--all", cwd=directory)
    run("git", "commit", "--quiet", "--allow-empty", "--message", "It works", cwd=directory, GIT_COMMITTER_DATE=date)


@pytest.fixture
def checkout(tmp_path) -> Path:
    """Return a repository of its own, with one commit that has the sources of today."""
    directory = tmp_path / "checkout"
    directory.mkdir()
    for name in PACKAGED:
        if (ROOT / name).is_dir():
            ignored = shutil.ignore_patterns("__pycache__")
            shutil.copytree(ROOT / name, directory / name, symlinks=True, ignore=ignored)
        else:
            shutil.copy2(ROOT / name, directory)
    (directory / ".gitignore").write_text("__pycache__\ndist\n")
    run("git", "init", "--quiet", cwd=directory)
    commit(directory)
    return directory


@pytest.mark.integration
def test_a_later_commit_has_a_greater_version(checkout):
    first = version_of_build(checkout)
    assert str(first).startswith("0.3.0.dev20261224120000+g")
    commit(checkout, date="2026-12-24T12:00:01Z")
    assert version_of_build(checkout) > first > Version("0.1.0")


@pytest.mark.integration
def test_edited_files_have_a_greater_version_than_their_commit(checkout):
    first = version_of_build(checkout)
    with (checkout / "harness" / "version.py").open("a") as file:
        file.write("# edited\n")
    edited = version_of_build(checkout)
    assert edited > first
    assert str(edited).endswith(".dirty")
    assert version_of_build(checkout) == edited, "a build asks more than once"


@pytest.mark.slow
def test_a_shallow_clone_has_the_version_of_its_commit(checkout, tmp_path):
    commit(checkout, date="2026-12-24T13:00:00Z")
    run("git", "clone", "--quiet", "--depth", 1, f"file://{checkout}", "clone", cwd=tmp_path)
    assert version_of_build(tmp_path / "clone") == version_of_build(checkout)


@pytest.mark.integration
def test_sources_without_git_have_the_time_of_their_newest_file(checkout):
    shutil.rmtree(checkout / ".git")
    os.utime(checkout / "harness" / "version.py", (4102444800, 4102444800))
    assert str(version_of_build(checkout)) == "0.3.0.dev21000101000000"


@pytest.mark.slow
@pytest.mark.rotated
def test_pip_replaces_an_older_version_by_a_wheel_from_an_archive_of_the_sources(checkout, tmp_path):
    version = str(version_of_build(checkout))
    run(sys.executable, "-m", "hatchling", "build", "--target", "sdist", cwd=checkout)
    shutil.unpack_archive(checkout / "dist" / f"splitbrain-{version}.tar.gz", tmp_path)
    run(
        sys.executable,
        "-m",
        "hatchling",
        "build",
        "--target",
        "wheel",
        cwd=tmp_path / f"splitbrain-{version}",
        SPLITBRAIN_COMPILE="never",
    )
    (wheel,) = (tmp_path / f"splitbrain-{version}").glob("dist/*.whl")

    old = tmp_path / "splitbrain-0.1.0-py3-none-any.whl"
    with zipfile.ZipFile(old, "w") as archive:
        archive.writestr("splitbrain/__init__.py", '__version__ = "0.1.0"')
        described = "splitbrain-0.1.0.dist-info"
        archive.writestr(f"{described}/METADATA", "Metadata-Version: 2.1\nName: splitbrain\nVersion: 0.1.0\n")
        archive.writestr(f"{described}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        archive.writestr(f"{described}/RECORD", "")
    run(sys.executable, "-m", "venv", "--without-pip", "venv", cwd=tmp_path)
    python = tmp_path / "venv" / "bin" / "python"
    for package, expected in ((old, "0.1.0"), (wheel, version)):
        install = ("--python", python, "install", "--no-deps", "--no-index", package)
        run(sys.executable, "-m", "pip", *install, cwd=tmp_path)
        assert run(python, "-c", "import splitbrain; print(splitbrain.__version__)", cwd=tmp_path) == expected
