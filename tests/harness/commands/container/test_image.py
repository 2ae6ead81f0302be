"""Which images `splitbrain container` asks for, builds and removes."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from splitbrain.harness.commands.container import image, packages
from splitbrain.harness.commands.container.client import ProgramFailure
from splitbrain.harness.errors import UsageError


class Engine:
    """A stand-in for `docker` that has some images, and no registry."""

    def __init__(self) -> None:
        self.images = {"base": "sha256:1"}
        self.created = {}
        self.built_for = {}
        self.built = []
        self.sources = {"splitbrain/__init__.py": b""}

    def docker(self, _, verb, *arguments):
        name = arguments[-1]
        if verb == "ls":
            return "\n".join(f"{tag.partition(':')[2]} {time}" for tag, time in self.created.items())
        if name not in self.images:
            raise ProgramFailure("docker", "", "no such image")
        if "Labels" in " ".join(arguments):
            return self.built_for.get(name, "")
        return self.images.pop(name) if verb == "rm" else self.images[name]

    def run_program(self, command, *_):
        if command[1] == "pull":
            raise ProgramFailure("pulling", "", "no registry")
        self.built.append(command[command.index("--tag") + 1])
        self.images[self.built[-1]] = "sha256:2"


@pytest.fixture
def engine(monkeypatch):
    engine = Engine()
    monkeypatch.setattr(image, "docker", engine.docker)
    monkeypatch.setattr(image, "run_program", engine.run_program)
    monkeypatch.setattr(image, "read_output", lambda arguments: "3.12 cpython-312-aarch64-linux-gnu aarch64 2.36")
    monkeypatch.setattr(packages, "read_splitbrain", lambda: engine.sources)
    monkeypatch.setattr(packages, "list_libraries", list)
    return engine


def test_it_is_built_again_only_if_its_contents_change(engine):
    first = image.ensure_image("base", [], print)
    built = list(engine.built)
    assert (image.ensure_image("base", [], print), engine.built) == (first, built)

    tags = {first, image.ensure_image("base", ["etcd-server"], print)}
    engine.images["base"] = "sha256:3"
    tags.add(image.ensure_image("base", [], print))
    engine.sources = {"splitbrain/__init__.py": b"changed"}
    tags.add(image.ensure_image("base", [], print))
    assert len(tags) == 4


def test_a_build_removes_only_old_images_of_its_own(engine):
    old, recent, child, mine = (f"{image.NAME}:{tag}" for tag in ("old", "recent", "child", "mine"))
    engine.created = dict.fromkeys((old, child, mine), "2020-01-02 03:04:05 +0100 CET")
    engine.created[recent] = f"{datetime.now(UTC):%Y-%m-%d %H:%M:%S %z} UTC"
    engine.built_for = {old: old, recent: recent, child: old}
    engine.images |= dict.fromkeys(engine.created, "sha256:4")
    image.ensure_image("base", [], print)
    assert engine.created.keys() - engine.images.keys() == {old}


@pytest.mark.parametrize(
    ("base", "package", "python", "cause"),
    [
        ("absent", "redis", "", "absent"),
        ("base", "redis; reboot", "", "--package"),
        ("base", "redis", "3.10 cpython-310-x86_64-linux-gnu x86_64 2.35", "3.10"),
    ],
)
def test_bad_contents_are_refused_by_name(engine, monkeypatch, base, package, python, cause):
    monkeypatch.setattr(image, "read_output", lambda arguments: python)
    with pytest.raises(UsageError, match=cause):
        image.ensure_image(base, [package], print)
