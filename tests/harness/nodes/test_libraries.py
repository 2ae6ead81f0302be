"""A library whose version would give wrong results is refused, also if it was installed without the extra."""

import tomllib

import pytest

from splitbrain.harness.commands import doctor
from splitbrain.harness.environments.docker import engine
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes import libraries
from splitbrain.harness.systems.builtin.nats import Nats
from support import ROOT


@pytest.fixture
def install(monkeypatch):
    """Return a function that lets every package seem to have a version."""

    def install(version):
        monkeypatch.setattr(libraries, "version", lambda package: version)
        libraries.find_mismatch.cache_clear()

    yield install
    libraries.find_mismatch.cache_clear()


@pytest.mark.parametrize("package", libraries.SUPPORTED)
def test_the_extras_have_the_same_limits(package):
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    requirements = [requirement.removesuffix(",<8") for extra in extras.values() for requirement in extra]
    assert f"{package}{libraries.SUPPORTED[package]}" in requirements
    assert libraries.find_mismatch(package) is None


@pytest.mark.parametrize(
    ("package", "allowed", "refused"),
    [
        ("docker", "7.10.0", "7.1.0"),
        ("e2b-dockerfile-utils", "0.1.2", "0.1.3"),
        ("nats-py", "2.7.0", "2.6.0"),
        ("nats-py", "2.9.1", "2.17.1"),
    ],
)
def test_a_version_beyond_a_limit_is_refused(install, package, allowed, refused):
    install(allowed)
    libraries.require_supported(package)
    install(refused)
    with pytest.raises(UsageError, match=f"{package} {refused}"):
        libraries.require_supported(package)


def test_the_adapter_of_nats_refuses_an_untested_library(install):
    install("2.18.0")
    with pytest.raises(UsageError, match="nats-py"):
        Nats()


def test_an_old_sdk_reaches_no_engine(install):
    install("7.1.0")
    assert "docker>=7.2" in engine.why_unavailable()
    (check,) = (check for check in doctor.CHECKS if check.name == "Docker SDK")
    diagnosis = doctor._diagnose(check)
    assert not diagnosis.present
    assert "docker>=7.2" in diagnosis.remedy
