"""What the command in the container is given: its arguments, its variables and its directories."""

from __future__ import annotations

import csv
from pathlib import Path

import pytest

from splitbrain.harness.cli import COMMANDS, build_application
from splitbrain.harness.commands.container.arguments import build_inner_command, select_variables
from splitbrain.harness.commands.container.mounts import Mount, select_mounts
from splitbrain.harness.errors import UsageError


@pytest.mark.parametrize("name", sorted(COMMANDS.keys() - {"container", "serve"}))
def test_every_command_that_starts_nodes_gets_local_nodes(name):
    flags = {flag for parameter in build_application([name]).commands[name].params for flag in parameter.opts}
    added = ["--env", "local"] if "--env" in flags and name != "runs" else []  # for `runs` it is a filter
    assert build_inner_command([name, "word"], COMMANDS) == ["splitbrain", name, *added, "word"]


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("walk",),
        ("serve",),
        ("container", "run"),
        ("run", "--env", "docker"),
        ("campaign", "--env=local,sim"),
        ("run", "--compose", "compose.yml"),
        ("--variable", "NOT_SET_ANYWHERE", "run"),
        ("--variable", "=1", "run"),
    ],
    ids=" ".join,
)
def test_what_cannot_work_is_refused_in_one_line_without_docker(splitbrain, monkeypatch, words):
    monkeypatch.setenv("PATH", "")
    code, out, err = splitbrain("container", *words)
    assert (code, out, err.count("\n"), "not installed" in err) == (254, "", 1, False)


def test_only_requested_variables_are_passed_on_and_no_proxy_of_docker(monkeypatch):
    monkeypatch.setenv("DB_PASSWORD", "hunter2")
    monkeypatch.setenv("OTHER_PASSWORD", "hunter3")
    variables = select_variables(["DB_PASSWORD", "MODE=a=b", "no_proxy=n1"])
    assert {"DB_PASSWORD", "MODE=a=b", "http_proxy=", "HTTPS_PROXY=", "no_proxy=n1"} <= set(variables)
    assert not {"OTHER_PASSWORD", "no_proxy="} & set(variables)


@pytest.fixture
def shared(tmp_path, monkeypatch):
    """A function that returns what is shared beside the working directory, and whether it is writable."""
    for name in ("work/kv.py", "code/kv.py", "more/other.py", "old/catalogue.sqlite", "old/night/000-1/artefact.json"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "work/plan.toml").write_text('axes.system = ["kv.py", "../code/kv.py:Kv"]')
    monkeypatch.chdir(tmp_path / "work")

    def shared(*arguments, requested=()):
        mounts = select_mounts(arguments, [Path(path) for path in requested])
        assert Mount(Path.cwd(), Path.cwd(), True) in mounts
        others = [mount for mount in mounts if mount.target != Path.cwd()]
        return {str(mount.target.relative_to(tmp_path)): mount.is_writable for mount in others}

    return shared


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (("--system", "kv.py", "--store", "runs", "--nemesis", "partition,kill:all", "--archive", "a/b.tgz"), {}),
        (("--system", "../code/kv.py:Kv"), {"code": False}),
        (("--system=../code/kv.py,../more/other.py",), {"code": False, "more": False}),
        (("plan.toml",), {"code": False}),
        (("--store", "../new/store", "--to=../reports"), {"new/store": True, "reports": True}),
        (("--json", "../old/night/000-1/artefact.json"), {"old": True}),
        (("--system", "../code/kv.py", "--bug-report", "../code/new/report"), {"code": True}),
        (("--client", "/bin/sh", "--on-failure", "/bin/true"), {}),
    ],
    ids=str,
)
def test_what_a_command_names_is_shared(shared, arguments, expected):
    assert shared(*arguments) == expected


def test_a_link_is_shared_with_what_it_points_to(shared, tmp_path):
    Path("store").symlink_to("../old")
    Path("linked.py").symlink_to("../code/kv.py")
    (tmp_path / "alias").symlink_to("more")  # as /tmp is on macOS
    assert shared("linked.py", requested=[tmp_path / "alias"]) == {
        "old": True,
        "code": False,
        "more": True,
        "alias": True,
    }


@pytest.mark.parametrize("path", ["/", "/usr", "../missing"])
def test_a_mount_that_is_missing_or_hides_the_image_is_refused(shared, path):
    with pytest.raises(UsageError, match=path):
        shared(requested=[path])


def test_docker_reads_any_path_as_it_was_meant():
    path = Path('/a b,readonly/c:d/"e"\nf')
    (fields,) = csv.reader([Mount(path, path, False).format()])
    assert fields == ["type=bind", f"source={path}", f"target={path}", "readonly"]


def test_pytest_must_be_installed_to_get_into_the_image(monkeypatch):
    monkeypatch.setattr("splitbrain.harness.commands.container.arguments.find_spec", lambda name: None)
    with pytest.raises(UsageError, match="pip install"):
        build_inner_command(["pytest"], COMMANDS)
