"""The page of stored files describes every stored field, and knows which release has added it."""

from __future__ import annotations

import json
import re
import sys
import tarfile
import tomllib
from importlib import import_module
from pathlib import PurePath

import pytest

from support import ROOT

pytestmark = pytest.mark.integration

EXAMPLE = '''
import msgspec

class Inner(msgspec.Struct):
    """Nested."""

class Record(msgspec.Struct):
    """A record."""

    renamed: int | None = msgspec.field(name="stored")
    """A count. None if it is unknown."""

class Undescribed(msgspec.Struct):
    """A record."""

    forgotten: int

class Outer(msgspec.Struct):
    """A record."""

    inner: list[Inner]
    """The nested records."""
'''


@pytest.fixture(scope="module")
def generator():
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(ROOT / "scripts")
        return import_module("reference.stored_files")


@pytest.fixture(scope="module")
def page(generator):
    """The page. It cannot be generated if a stored field has no description."""
    return generator.generate_pages()["stored-files.md"]


@pytest.fixture
def describe_example(generator, tmp_path, monkeypatch):
    """A function that returns the section for one of the structs of `EXAMPLE`."""
    (tmp_path / "stored_example.py").write_text(EXAMPLE)
    package = import_module("splitbrain")
    monkeypatch.setattr(package, "__path__", [*package.__path__, str(tmp_path)])
    yield lambda name: "\n".join(generator.describe_section(generator.Section("## Example", f"stored_example:{name}")))
    del sys.modules["splitbrain.stored_example"], package.stored_example


def read_table(page, title):
    """Return the other cells of each row under the heading, by the text of the row's first cell."""
    section = re.split(r"\n#+ ", page.split(f"# {title}\n")[1])[0]
    rows = [[cell.strip() for cell in line[1:-1].split(" | ")] for line in section.splitlines() if line[:3] == "| `"]
    return {name.strip("`"): cells for name, *cells in rows}


def test_every_stored_field_has_a_description(generator, page):
    for struct, section in generator.index_structs().items():
        own = read_table(page, section.title)
        base = generator.find_described_base(struct)
        inherited = read_table(page, generator.index_structs()[base].title) if base else {}
        for name in struct.__struct_encode_fields__:
            _, meaning, _ = (inherited | own)[name]
            assert meaning, f"{section.source}.{name}"


def test_a_field_without_a_description_is_refused(describe_example):
    with pytest.raises(LookupError, match="forgotten"):
        describe_example("Undescribed")


def test_a_nested_struct_without_a_section_is_refused(describe_example):
    with pytest.raises(LookupError, match="Inner"):
        describe_example("Outer")


def test_a_new_field_has_its_stored_name_and_the_current_release(generator, describe_example):
    assert read_table(describe_example("Record"), "Example") == {
        "stored": ["integer or null", "A count. Null if it is unknown.", generator.CURRENT_RELEASE]
    }


def test_a_field_has_the_release_that_added_it(page):
    fields = read_table(page, "results.json")
    assert [fields[name][-1] for name in ("verdict", "exits", "excuses")] == ["", "0.2.0", "0.3.0"]


def test_the_files_of_the_first_release_have_just_the_fields_without_a_mark(page):
    names = {"results.json", "test.json", "artefact.json", "campaign.json", "job.json", "row.json", "summary.json"}
    stored = {}
    with tarfile.open(ROOT / "tests" / "compatibility" / "stored" / "e3ee581.tar.xz") as archive:
        for member in archive:
            if member.isfile() and (name := PurePath(member.name).name) in names:
                stored[name] = set(json.load(archive.extractfile(member)))
    assert stored == {
        name: {field for field, cells in read_table(page, name).items() if not cells[-1]} for name in names
    }


def test_every_finished_release_has_recorded_its_fields(generator):
    releases = re.findall(r"^## (\d+\.\d+\.\d+)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    finished = [release for release in reversed(releases) if release != generator.CURRENT_RELEASE]
    assert list(generator.read_releases()) == finished


def test_every_name_on_the_page_is_either_released_or_new(generator):
    """This also fails if a released field is removed, or if a section is renamed in only one place."""
    (new,) = tomllib.loads(generator.format_new_names()).values()
    recorded = [(title, name) for title, names in new.items() for name in names.split()]
    for added in generator.read_releases().values():
        recorded += [(title, name) for title, names in added.items() for name in names]
    shown = [(each.title, name) for each in generator.SECTIONS for name in generator.list_tracked_names(each)]
    assert sorted(recorded) == sorted(shown)


def test_headings_have_distinct_anchors_and_links_lead_to_them(generator, page):
    anchors = [generator.format_anchor(title) for title in re.findall(r"^#+ (.*)", page, re.MULTILINE)]
    assert len(anchors) == len(set(anchors))
    from_guides = {"resultsjson", "checks", "warnings", "excuses", "the-files-of-a-run", "the-files-of-a-campaign"}
    assert from_guides | set(re.findall(r"\]\(#([^)]*)\)", page)) <= set(anchors)


def test_a_block_of_constants_is_listed_to_its_end(page):
    assert list(read_table(page, "Causes of downtime"))[-1] == "exited"
    assert list(read_table(page, "Topics of the audit"))[-1] == "custom fault"
