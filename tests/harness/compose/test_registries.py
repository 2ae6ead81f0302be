"""The build of a service uses the user's proxies, and only the logins that it needs."""

import asyncio
import secrets

import pytest

from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.running import images, registries
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.errors import UsageError
from support.machines.compose import find_shell_image, require_compose, write_project
from support.machines.docker_config import PROXIES, PROXY, DockerConfig
from support.machines.leftovers import on_engine
from support.machines.stand_in_engine import serve_engine
from support.processes.ports import reserve_port


@pytest.fixture
def config(tmp_path, monkeypatch):
    monkeypatch.setenv("SPLITBRAIN_BUILT_IMAGES", "{}")
    return DockerConfig(tmp_path, monkeypatch)


def list_sources(directory, **build):
    service = {"build": {"context": str(directory), **build}}
    project = Project([directory / "compose.yml"], {"name": "team", "services": {"kv": service}})
    vars(project)["all_services"] = project.services
    plan = images._BuildPlan(project, directory)
    plan.add("kv")
    return plan.list_sources("kv")


def test_the_sources_of_a_build_are_all_images_that_it_names(tmp_path):
    lines = ["# syntax=a/frontend", "ARG BASE", "FROM $BASE AS first", "FROM scratch", "COPY --from=first / /"]
    (tmp_path / "Dockerfile").write_text("\n".join([*lines, "COPY --from=a/tools / /"]))
    sources = list_sources(tmp_path, args={"BASE": "a/base"}, additional_contexts={"more": "docker-image://a/more"})
    assert sorted(sources) == ["a/base", "a/frontend", "a/more", "a/tools"]


def test_the_sources_of_a_remote_or_cached_build_are_unknown(tmp_path):
    assert list_sources(tmp_path, context="https://git.invalid/kv.git") is None
    assert list_sources(tmp_path, dockerfile_inline="FROM base", cache_from=["a/cache"]) is None


def test_a_local_image_is_pulled_only_on_request_or_by_another_builder(tmp_path, monkeypatch, config):
    def list_pulled(**build):
        return asyncio.run(registries.list_pulled(DockerEngine(), {"build": build}, ["local:1", "remote:1"]))

    monkeypatch.delenv("DOCKER_DEFAULT_PLATFORM", raising=False)
    monkeypatch.delenv("BUILDX_CONFIG", raising=False)
    with serve_engine(tmp_path) as engine:
        monkeypatch.setenv("DOCKER_HOST", engine.url)
        engine.images.add("local:1")
        assert list_pulled() == ["remote:1"]
        assert list_pulled(pull=True) == ["local:1", "remote:1"]
        (config.directory / "buildx/instances/other").mkdir(parents=True)
        assert list_pulled() == ["local:1", "remote:1"]


def build(directory, dockerfile):
    require_compose()
    (directory / "Dockerfile").write_text(dockerfile)
    project = Project.load(write_project(directory, {"kv": {"build": "."}}))
    return asyncio.run(images.ensure_images(DockerEngine(), print, project))["kv"]


@pytest.mark.docker
def test_a_build_from_a_local_image_gets_the_proxy_and_asks_no_helper(tmp_path, config):
    config.write(credsStore="expired", credHelpers={"other.invalid": "expired"}, proxies=PROXIES)
    image = build(tmp_path, f'FROM {find_shell_image()}\nRUN [ "$http_proxy" = {PROXY} ] # {secrets.token_hex(4)}')
    on_engine(lambda client: client.images.remove(image))
    assert config.list_helper_calls() == []


@pytest.mark.docker
def test_a_build_that_needs_a_registry_reports_the_failed_login(tmp_path, config):
    registry = f"127.0.0.1:{reserve_port()}"
    config.write(credsStore="expired", credHelpers={"other.invalid": "expired"})
    with pytest.raises(UsageError, match=f"login to {registry} failed") as raised:
        build(tmp_path, f"FROM {registry}/base:1")
    assert "\n" not in str(raised.value)
    assert set(config.list_helper_calls()) == {f"get {registry}"}
