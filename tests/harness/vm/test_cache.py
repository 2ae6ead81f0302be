"""A failed build leaves nothing in the cache, and a damaged entry is built again."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.vm.cache import cache_directory, ensure_cached, list_entries


@pytest.fixture(autouse=True)
def _own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


def fill(draft):
    (draft / "hash").write_text("intact")
    (draft / "link").symlink_to("hash")


def replace_by_file(entry):
    shutil.rmtree(entry)
    entry.touch()


DAMAGES = {
    "missing file": lambda entry: (entry / "hash").unlink(),
    "missing link": lambda entry: (entry / "link").unlink(),
    "missing checksum": lambda entry: (entry / "checksum").unlink(),
    "truncated": lambda entry: (entry / "hash").write_text(""),
    "zeroed": lambda entry: (entry / "hash").write_bytes(bytes(6)),
    "no directory": replace_by_file,
}


@pytest.mark.parametrize("damage", DAMAGES)
def test_parallel_runs_build_a_damaged_entry_again_once(damage):
    DAMAGES[damage](ensure_cached("image", fill, print))
    build = Mock(wraps=fill)
    with ThreadPoolExecutor() as pool:
        [entry] = set(pool.map(lambda _: ensure_cached("image", build, print), range(4)))
    assert (entry / "link").read_text() == "intact"
    assert build.call_count == 1


@pytest.mark.parametrize(
    ("error", "raised"),
    [(OSError, UsageError), (EnvironmentFailure, EnvironmentFailure), (KeyboardInterrupt, KeyboardInterrupt)],
)
def test_a_failed_build_frees_its_space(error, raised):
    def fail(draft):
        fill(draft)
        raise error("no space left")

    with pytest.raises(raised):
        ensure_cached("image", fail, print)
    assert [path.name for path in cache_directory().iterdir()] == ["lock"]


def test_only_entries_that_were_built_under_their_names_can_be_evicted():
    entry = ensure_cached("image-1", fill, print)
    shutil.copytree(entry, entry.with_name("image-copy"))
    entry.with_name("image-mine").mkdir()
    assert list_entries("image-*") == [entry]
