"""The revision of a marked test: the latest unless it pins a seed, and what is printed to pin both."""

import json
import re
import shlex

import pytest

from splitbrain.harness.definition.revisions import LATEST
from splitbrain.harness.environments.sim.programs import support
from support import SUPPORT
from support.preloaded import run_forked

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.skipif(bool(support.why_unavailable()), reason="programs cannot be simulated here")

FORGETFUL = f'system="{SUPPORT / "last_write_loser.py"}", nodes=1, nemesis="kill", interval=1, rate=30, time_limit=2'


@pytest.fixture
def run_marked(pytester, session, tmp_path_factory):
    """Return a function that runs a test with this marker, and returns the output and the directory of its run."""

    def run_marked(marker, *options):
        test = f"@pytest.mark.splitbrain({marker})\ndef test_it(splitbrain_run):\n    splitbrain_run.assert_valid()"
        pytester.makepyfile(test_store=f"import pytest\n{test}")
        store = tmp_path_factory.mktemp("store")
        result = session("-q", f"--splitbrain-store={store}", *options)
        (run,) = {path.parent.resolve() for path in store.glob("*/*/results.json")}
        return result, run

    return run_marked


def read_field(run, file, name):
    return json.loads((run / file).read_text()).get(name)


def list_notices(result):
    """Return the lines that name the test and a revision."""
    return [line for line in result.outlines if line.startswith("test_store.py::test_it") and "revision=" in line]


@pytest.mark.slow
def test_a_new_test_finds_what_run_finds_and_prints_how_to_repeat_it(run_marked, tmp_path):
    result, run = run_marked(FORGETFUL, "--splitbrain-seeds", "1")
    result.assert_outcomes(failed=1)
    assert read_field(run, "results.json", "verdict") == "invalid"
    assert read_field(run, "test.json", "revision") == LATEST
    assert not list_notices(result)
    digest = read_field(run, "results.json", "digest")

    printed = result.stdout.str()
    keywords = re.search(r"seeds=\[1\], revision=\d+", printed)[0]
    pasted, pasted_run = run_marked(f"{FORGETFUL}, {keywords}")
    assert read_field(pasted_run, "results.json", "digest") == digest
    assert not list_notices(pasted)

    arguments = shlex.split(re.search(r"splitbrain (run --env .*)", printed)[1])
    assert json.loads(run_forked(*arguments, "--json", cwd=tmp_path).stdout)["digest"] == digest


@pytest.mark.integration
@pytest.mark.parametrize(
    "options",
    [("-W", "error::UserWarning"), pytest.param(("--splitbrain-seeds", "1", "-n", "1"), marks=pytest.mark.slow)],
)
def test_a_pinned_seed_keeps_its_revision_and_gets_a_notice(run_marked, options):
    result, run = run_marked(f"{FORGETFUL}, seeds=[1]", *options)
    result.assert_outcomes(passed=1)
    assert read_field(run, "test.json", "revision") == 3
    (notice,) = list_notices(result)
    assert re.findall(r"revision=(\d+)", notice) == ["3", str(LATEST)]


@pytest.mark.integration
def test_the_simulated_raft_needs_no_notice(run_marked):
    result, _ = run_marked('nodes=1, nemesis="none", time_limit=1, rate=10, seeds=[1]')
    result.assert_outcomes(passed=1)
    assert not list_notices(result)
