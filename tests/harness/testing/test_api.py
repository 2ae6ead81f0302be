"""The public API: every name can be imported, is documented, and is all that documents and generated tests use."""

from __future__ import annotations

import re

import pytest

import splitbrain
from support import ROOT

PAGE = (ROOT / "docs" / "api.md").read_text()
DOCUMENTS = [ROOT / "README.md", *(ROOT / "docs").glob("*.md")]
TEXTS = [*DOCUMENTS, ROOT / "harness" / "report" / "regression.py"]
IMPORT = re.compile(r"^\s*(?:from (splitbrain[\w.]*) import (.+)|import (splitbrain[\w.]*))$", re.MULTILINE)
ALLOWED = {"splitbrain.raft_impl.client", "splitbrain.systems"}
"""The client of the Raft service, which is documented with that service, and the built-in adapters."""


@pytest.mark.parametrize("name", splitbrain.__all__)
def test_a_public_name_exists_and_is_documented(name):
    assert getattr(splitbrain, name) is not None
    assert re.search(rf"`{name}\b", PAGE)


def test_the_example_runs():
    (example,) = re.findall(r"^```python\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
    exec(example, {})


@pytest.mark.parametrize(
    "path", [*DOCUMENTS, ROOT / "harness" / "report" / "regression.py"], ids=lambda path: path.name
)
def test_documents_and_generated_tests_import_public_names_only(path):
    text = path.read_text()
    text = "\n".join(re.findall(r"'''.*?'''", text, re.DOTALL)) if path.suffix == ".py" else text
    for module, names, plain in IMPORT.findall(text):
        if (module or plain) not in ALLOWED:
            assert (module or plain) == "splitbrain", module or plain
            assert {name.strip() for name in names.split(",") if name} <= set(splitbrain.__all__)
