"""A campaign retries the crash points that have failed before. Only then may it avoid them."""

import json
import shutil
from functools import cache
from pathlib import Path

import pytest

from support.plugins.layers import require_layers
from support.processes.local_commands import run_command
from support.toys import crashing_store

pytestmark = pytest.mark.slow

RELEASE = """
CrashingStore.settings, CrashingStore.stress_settings = {{"bug": ["{bug}"], "entries": ["10"]}}, {{}}
"""
"""A new version of the store. Unlike `--tuning`, that keeps the memory of its crash points."""


PROFILES = {"twins": "points-service", "identity": "points-first-start"}


class Store:
    """The campaigns that look for one bug."""

    def __init__(self, directory, bug):
        self.directory, self.profile = directory, PROFILES[bug]

    def release(self, bug):
        source = Path(crashing_store.__file__).read_text()
        (self.directory / "crashing.py").write_text(source + RELEASE.format(bug=bug))

    def run_campaign(self, name, seeds, seconds=1):
        """Return the exit code with `--gate`, the output, and the results of each run."""
        options = f"--name {name} --nemesis explore:{self.profile} --seeds {seeds} --time-limit {seconds}"
        usual = "--system crashing.py --env local --nodes 1 --recovery-timeout 10 --jobs 1 --keep all --gate"
        done = run_command(self.directory, "campaign", *options.split(), *usual.split())
        paths = sorted(self.directory.glob(f"store/{name}-*/000-*/results.json"))
        assert paths, done.stdout + done.stderr
        return done.returncode, done.stdout, [json.loads(path.read_text()) for path in paths]

    def edit_failures(self, **fields):
        """Return the failures that the store remembers, after setting these fields."""
        (path,) = self.directory.glob("store/.points/*.json")
        sweep = json.loads(path.read_text())
        sweep["failures"] = [failure | fields for failure in sweep["failures"]]
        path.write_text(json.dumps(sweep))
        return sweep["failures"]


@pytest.fixture(scope="module")
def first_campaign(tmp_path_factory):
    @cache
    def first_campaign(bug):
        store = Store(tmp_path_factory.mktemp(bug), bug)
        store.release(bug)
        code, out, _ = store.run_campaign("first", "1..1", 60)
        assert code == 1, out
        return store.directory

    return first_campaign


@pytest.fixture
def store(first_campaign, tmp_path, bug):
    """A store in which a campaign has found the bug."""
    require_layers("disk")
    return Store(shutil.copytree(first_campaign(bug), tmp_path / "copy", symlinks=True), bug)


def list_points(results):
    return [fault["point"]["name"] for fault in results["faults"] if fault.get("point")]


def list_retries(results):
    return [request["count"] for request in results["requests"] if request["kind"] == "point"]


@pytest.mark.parametrize("bug", PROFILES)
@pytest.mark.rotated
def test_an_unfixed_point_is_retried_first_and_named_when_it_is_avoided(store):
    (point,) = (failure["point"] for failure in store.edit_failures())
    code, out, (retry, later) = store.run_campaign("next", "2..3")
    assert (code, retry["verdict"], list_points(retry), list_retries(retry)) == (1, "invalid", [point], [1])
    (warning,) = (text for topic, text in later["warnings"].items() if topic.startswith("avoided"))
    message = warning.rpartition("; ")[0]  # a campaign prints the advice on a line of its own
    assert (point in list_points(later), point in warning, message in out) == (False, True, True)


@pytest.mark.rotated
@pytest.mark.parametrize(("bug", "is_removed"), [("twins", False), ("identity", True)])
def test_a_fixed_point_is_forgotten_once_its_last_retry_has_passed(store, is_removed):
    (failure,) = store.edit_failures(passes=9)
    store.release("none")
    code, out, (results,) = store.run_campaign("next", "2..2")
    assert (code, list_retries(results), store.edit_failures()) == (0, [1], []), out
    assert [topic.split()[0] for topic in results["warnings"] if failure["point"] in topic] == ["missed"] * is_removed


@pytest.mark.parametrize("bug", PROFILES)
def test_the_gate_does_not_pass_if_no_seed_has_retried_a_point(store):
    (failure,) = store.edit_failures(is_stressed=True)  # no seed of this store has stress settings
    store.release("none")
    code, out, (results,) = store.run_campaign("next", "2..2")
    assert (code, results["verdict"], list_retries(results)) == (2, "valid", [0]), out
    assert any("coverage of points" in line and failure["point"] in line for line in out.splitlines())
