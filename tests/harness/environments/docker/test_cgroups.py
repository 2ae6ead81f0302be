"""An engine without cgroups. A stand-in describes itself as such an engine, or the real engine is made to."""

import pytest

from splitbrain.harness.commands import doctor
from splitbrain.harness.definition.builder import define
from splitbrain.harness.definition.options import Options
from splitbrain.harness.environments.docker import base, cgroups
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.capabilities import Capability
from splitbrain.harness.run.faults import require_engine_support, select_run_faults
from support.machines.stand_in_engine import serve_engine
from support.processes.preloaded import run_forked

NO_CGROUPS = {"CgroupDriver": "none", "CpuCfsQuota": False, "SecurityOptions": ["name=rootless"]}
NO_CONTROLLER = NO_CGROUPS | {"CgroupDriver": "systemd"}

ADAPTER = """
from support.toys.reporting_store import ReportingStore

class InImage(ReportingStore):
    image = "kv:1"
"""


@pytest.fixture
def engine(tmp_path, monkeypatch):
    with serve_engine(tmp_path) as engine:
        monkeypatch.setenv("DOCKER_HOST", engine.url)
        yield engine


@pytest.fixture
def define_test(tmp_path):
    (tmp_path / "in_image.py").write_text(ADAPTER)
    places = {
        "node image": {"env": "docker"},
        "own image": {"env": "docker", "system": f"{tmp_path}/in_image.py:InImage"},
        "attach": {"env": "attach", "hosts": "n1=container:a,n2=container:b,n3=container:c"},
    }
    return lambda place, nemesis: define(Options(**places[place], nemesis=nemesis), seed=1)


@pytest.mark.parametrize(
    ("info", "place", "nemesis"),
    [
        (NO_CGROUPS, "node image", "slow:quota"),
        (NO_CGROUPS, "node image", "slow"),
        (NO_CGROUPS, "own image", "slow"),
        (NO_CGROUPS, "own image", "pause"),
        (NO_CGROUPS, "attach", "pause"),
        (NO_CONTROLLER, "own image", "slow"),
    ],
)
def test_a_named_fault_is_refused_before_anything_is_created(engine, define_test, info, place, nemesis):
    test = define_test(place, nemesis)
    require_engine_support(test)
    engine.info |= info
    with pytest.raises(UsageError, match="cgroups"):
        require_engine_support(test)
    assert engine.posts == []


@pytest.mark.parametrize(
    ("info", "place", "nemesis"),
    [
        (NO_CGROUPS, "node image", "slow:duty,pause,memory"),
        (NO_CGROUPS, "node image", "all"),
        (NO_CGROUPS, "node image", "explore"),
        (NO_CGROUPS, "own image", "all"),
        (NO_CGROUPS, "own image", "explore"),
        (NO_CONTROLLER, "own image", "pause"),
    ],
)
def test_other_faults_are_not_refused(engine, define_test, info, place, nemesis):
    engine.info |= info
    assert require_engine_support(define_test(place, nemesis)) is None


@pytest.mark.integration
@pytest.mark.parametrize("command", [("run",), ("campaign", "--seeds", 1)])
def test_a_command_refuses_before_it_builds_an_image(engine, tmp_path, command):
    engine.info |= NO_CGROUPS
    done = run_forked(*command, "--env", "docker", "--nemesis", "slow:quota", cwd=tmp_path)
    assert (done.returncode, done.stderr.count("\n"), engine.posts) == (254, 1, []), done.stderr
    assert "cgroups" in done.stderr


def test_doctor_shows_the_lack(engine):
    (check,) = (check for check in doctor.CHECKS if "cgroups" in check.name)
    try:
        assert doctor._diagnose(check).present
        engine.info |= NO_CGROUPS
        assert not doctor._diagnose(check).present
    finally:
        doctor._require_engine.cache_clear()


@pytest.mark.docker
def test_a_run_skips_the_fault_that_the_user_has_not_named(define_test, monkeypatch):
    find = cgroups.find_cgroup_obstacles
    monkeypatch.setattr(base, "find_cgroup_obstacles", lambda info, *more: find(info | NO_CGROUPS, *more))
    test = define_test("node image", "all")
    system = test.new_system()
    environment = DockerEnvironment(("n1",), print, system)

    async def find_obstacles():
        try:
            await environment.setup()
            return await environment.find_obstacles()
        finally:
            await environment.teardown()

    obstacles = environment.run(find_obstacles)
    _, skipped = select_run_faults(test, system, "docker", environment.capabilities, obstacles)
    assert Capability.CPU_QUOTA not in environment.capabilities
    assert "cgroups" in skipped["slow:quota"]
    assert not {"slow:duty", "pause"} & skipped.keys()
