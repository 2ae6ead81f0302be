"""However a Dockerfile spells another service's image, the build gets that service's current source."""

from __future__ import annotations

from pathlib import Path

import pytest

from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.running.dockerfile import replace_images
from splitbrain.harness.compose.running.images import _BuildPlan
from support.machines.compose import require_compose, write_project


def replace(text):
    build = {"args": {"GIVEN": "base", "EMPTY": "", "UNSET": None}, "additional_contexts": {"context": "."}}
    return replace_images(
        text, build, {"TARGETARCH": "arm64"}, dict.fromkeys(["base", "b:arm64", "context"], "new").get
    )


@pytest.mark.parametrize(
    ("before", "old", "new"),
    [
        ("", "\ufeffFROM base", "FROM new"),
        ("", "FROM \\\r\n  base\r\nRUN a\r\n", "\nFROM new\nRUN a\r\n"),
        ("", "from --platform=$P \\ \n# why\n\n ba\\\nse as base", "\n\n\n\nFROM --platform=$P new as base"),
        ("\ufeff# escape=`\n", "FROM `\n base", "\nFROM new"),
        ("", "FROM base\nFROM x AS base", "FROM new\nFROM x AS base"),
        ("ARG A=ba \\\n B='se'\n", 'FROM "$A"${B}', "FROM new"),
        ("ARG A=x\nARG A=base\nARG A\n", "FROM $A", "FROM new"),
        ("ARG A=base\nFROM x\nARG A=x\n", "FROM $A", "FROM new"),
        ("ARG GIVEN=x\n", "FROM $GIVEN", "FROM new"),
        ("ARG EMPTY=x UNSET=base\n", "FROM ${EMPTY:+$EMPTY/}${NONE:-${UNSET}}", "FROM new"),
        ("ARG A=base-dev\n", "FROM ${A%-*}", "FROM new"),
        ("", "FROM b:$TARGETARCH", "FROM new"),
        ("FROM x\nRUN <<E\nFROM x AS base\nE\n", "FROM base", "FROM new"),
        ("FROM x\n", "COPY --link \\\n --from='base' a b", '\nCOPY --link  --from="new" a b'),
        ("FROM x\n", "ONBUILD COPY --from=base a b", 'ONBUILD COPY --from="new" a b'),
        ("FROM x\n", "RUN --mount=from=base,dst=/b \\\n<<E\na\nE", '\nRUN --mount="from=new,dst=/b" <<E\na\nE'),
    ],
)
def test_an_image_is_replaced_in_any_spelling(before, old, new):
    assert replace(before + old) == before + new


@pytest.mark.parametrize(
    "text",
    [
        "FROM x AS Base\nFROM base\nCOPY --from=base a b",
        "FROM x\nCOPY <<E /a.py\nfrom base import a\nE\n",
        "FROM x\nRUN tool --from=base \\\n from base\n# COPY --from=base a b",
        "FROM ${GIVEN:-x}",
        "FROM context",
    ],
)
def test_what_only_looks_like_the_image_stays(text):
    assert replace(text) == text


@pytest.mark.integration
def test_files_and_inline_text_are_rebased_and_an_unreadable_one_is_noted(tmp_path):
    require_compose()
    (tmp_path / "Dockerfile").write_bytes(b"\xef\xbb\xbfFROM base\r\n# caf\xe9\r\n")
    services = {
        "base": {"image": "base", "build": "base"},
        "file": {"build": "."},
        "inline": {"build": {"dockerfile_inline": "FROM \\\n base"}},
        "foreign": {"build": {"dockerfile_inline": "# syntax=other\nINCLUDE base"}},
    }
    project = Project.load(write_project(tmp_path, services))
    plan = _BuildPlan(project, tmp_path)
    tag, *_ = map(plan.add, ["base", "file", "inline"])
    assert Path(plan.builds["file"]["build"]["dockerfile"]).read_bytes() == b"FROM %b\n# caf\xe9\r\n" % tag.encode()
    assert plan.builds["inline"]["build"]["dockerfile_inline"].split() == ["FROM", tag]
    assert not plan.unread
    plan.add("foreign")
    assert plan.unread.keys() == {"foreign"}
