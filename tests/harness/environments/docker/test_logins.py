"""A step uses only the logins that it needs. Stand-ins play the engine and the credential helpers."""

import asyncio
import base64
import json

import pytest

from splitbrain.harness.environments.docker import engine as engine_module
from splitbrain.harness.environments.docker import logins
from splitbrain.harness.environments.docker.base_image import require_image
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import ensure_node_image
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from support.machines.docker_config import PROXIES, PROXY, DockerConfig
from support.machines.stand_in_engine import serve_engine

IMAGE = "private.invalid/kv:1"
STORED = {"auth": base64.b64encode(b"me:Made-up-password").decode()}


@pytest.fixture
def engine(tmp_path, monkeypatch):
    with serve_engine(tmp_path) as engine:
        monkeypatch.setenv("DOCKER_HOST", engine.url)
        yield engine


@pytest.fixture
def config(tmp_path, monkeypatch):
    return DockerConfig(tmp_path, monkeypatch)


def pull(image=IMAGE):
    notices = []
    asyncio.run(require_image(DockerEngine(), notices.append, image))
    return notices


@pytest.mark.parametrize(
    "settings",
    [{"credHelpers": {"other.invalid": "expired"}}, {"credsStore": "missing"}, {"auths": {"other.invalid": STORED}}],
)
def test_the_node_image_is_built_with_the_proxies_and_without_logins(engine, config, settings):
    config.write(**settings, proxies=PROXIES)
    engine.images.add("base:1")
    with pytest.raises(EnvironmentFailure, match="the stand-in creates nothing"):
        asyncio.run(ensure_node_image(DockerEngine(), print, "base:1"))
    ((request, query, sent),) = engine.posts
    assert (request, sent, config.list_helper_calls()) == ("build", {}, [])
    assert json.loads(query["buildargs"])["http_proxy"] == PROXY


@pytest.mark.parametrize(
    ("settings", "secret"),
    [
        ({"credHelpers": {"private.invalid": "valid", "other.invalid": "expired"}}, "Made-up-password"),
        ({"credsStore": "token"}, "Made-up-token"),
        ({"credsStore": "empty", "auths": {"https://private.invalid": STORED}}, "Made-up-password"),
    ],
)
def test_a_pull_gets_the_login_of_its_registry(engine, config, settings, secret):
    config.write(**settings)
    engine.needs_login = True
    pull()
    ((_, _, sent),) = engine.posts
    assert secret in sent.values()
    assert config.list_helper_calls() == ["get private.invalid"]


@pytest.mark.parametrize("helper", ["expired", "garbled", "missing"])
def test_a_pull_reports_a_failed_login_in_one_line(engine, config, helper):
    config.write(credHelpers={"private.invalid": helper})
    engine.needs_login = True
    with pytest.raises(UsageError, match=f"login to private.invalid failed .docker-credential-{helper}") as raised:
        pull()
    assert "\n" not in str(raised.value)
    assert "Made-up-password" not in str(raised.value)


def test_a_public_image_is_pulled_although_the_login_has_failed(engine, config):
    config.write(credsStore="expired")
    notices = pull("redis:7")
    assert "redis:7" in engine.images
    assert "the token has expired" in notices[-1]
    assert config.list_helper_calls() == ["get https://index.docker.io/v1/"]


def test_a_damaged_login_is_not_taken_for_a_missing_engine(engine, config):
    config.write(auths={"other.invalid": {"auth": ""}})
    assert str(config.directory) in engine_module.why_unavailable()


def test_compose_gets_all_settings_but_the_other_logins(config):
    auths = {"private.invalid": STORED, "other.invalid": STORED}
    helpers = {"other.invalid": "expired"}
    config.write(auths=auths, credsStore="valid", credHelpers=helpers, proxies=PROXIES, currentContext="remote")
    (config.directory / "contexts").mkdir()
    with logins.restrict_config([IMAGE, "redis"], has_proxies=True) as directory:
        assert (directory / "contexts").samefile(config.directory / "contexts")
        assert json.loads((directory / "config.json").read_text()) == {
            "auths": {"private.invalid": STORED},
            "credHelpers": {"private.invalid": "valid", "https://index.docker.io/v1/": "valid"},
            "proxies": PROXIES,
            "currentContext": "remote",
        }
    assert not directory.exists()
    assert (config.directory / "contexts").exists()
