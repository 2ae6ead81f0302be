"""A plan prunes only its own campaigns, and never the only record of a failure."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from support.runs.campaigns import BROKEN, SEEN_BROKEN, SHORT, record_name, the_campaign

FAILING = (*BROKEN, "--seeds", f"{SEEN_BROKEN}..{SEEN_BROKEN}")
VALID = (*SHORT, "--seeds", "2")


@pytest.fixture
def add(splitbrain, shared_store):
    """Return a function that adds a campaign which began on that day of 1970."""

    def add(options, day, plan="night"):
        source = the_campaign(shared_store(*options))
        path = Path(shutil.copytree(source, f"store/{plan}-197001{day:02d}T000000.000Z", symlinks=True))
        record_name(path, source.name)
        definition = json.loads((path / "campaign.json").read_text())
        definition["began"] = day * 86400.0
        definition["plan"]["name"] = plan
        (path / "campaign.json").write_text(json.dumps(definition))
        return path

    return add


@pytest.mark.integration
@pytest.mark.parametrize("budget", ["days = 1", "disk_mb = 0.001"])
def test_a_plan_keeps_the_last_record_of_a_failure_and_all_that_is_not_its_own(splitbrain, add, budget):
    valid, repeated, last = add(VALID, 1), add(FAILING, 2), add(FAILING, 3)
    killed = add(VALID, 4)
    (killed / "000-1" / "row.json").unlink()
    others = [add(VALID, 5, plan="by-hand"), add(VALID, 6, plan="by-hand")]
    add(VALID, 7)
    splitbrain("run", *SHORT, "--seed", 1)
    single = Path("store/latest").resolve()
    os.utime(single / "test.json", (0, 0))

    def list_kept():
        runs = (last / f"000-{SEEN_BROKEN}", killed / "000-1", single, *others)
        return {path for run in runs for path in run.rglob("*")}

    before = list_kept()
    Path("night.toml").write_text(f"seeds.count = 1\n[store]\n{budget}")
    assert splitbrain("prune", "night.toml")[0] == 0
    assert list_kept() == before
    assert not valid.exists()
    assert repeated.exists() == ("disk_mb" in budget), "a failure goes only if the store then fits"

    assert splitbrain("prune", "--days", 1)[0] == 0
    assert not last.exists()
    assert not single.exists()


@pytest.mark.integration
@pytest.mark.parametrize(
    "name",
    [
        "experiments/19700101T000000.000Z",
        "night-19700101T000000.000Z/123-45",
        "mine-19700101T000000.000Z/123-45",
        ".merging-0123456789abcdef",
        ".pruned-0123456789abcdef",
    ],
)
def test_a_directory_with_only_the_names_of_our_files_is_not_pruned(splitbrain, add, name):
    add(VALID, 1)
    add(VALID, 2)
    files = [Path("store", name, file) for file in ("test.json", "results.json", "job.json", "row.json")]
    files[0].parent.mkdir(parents=True)
    for file in files:
        file.write_text('{"mine": true}')
        os.utime(file, (0, 0))
    assert splitbrain("prune", "--days", 1)[0] == 0
    assert all(file.exists() for file in files)
