"""raft_impl/README.md says what the code does: its tables are those of the code, and its example runs."""

import re
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from splitbrain.raft_impl.errors import ERRORS
from splitbrain.raft_impl.types import Reply, Request, Status
from support import ROOT

DOCUMENT = ROOT / "raft_impl" / "README.md"


@pytest.fixture(scope="module")
def text():
    return DOCUMENT.read_text()


def test_every_error_is_in_the_table(text):
    rows = [f"| `{code}` | {'yes' if kind.definite else 'no'} | {kind.sentence} |" for code, kind in ERRORS.items()]
    assert "\n".join(rows) in text


@pytest.mark.parametrize("frame", [Request, Reply, Status])
def test_every_field_of_a_client_frame_is_documented(text, frame):
    (protocol,) = re.findall(r"```\n(\{\"type\": \"request\".*?)```", text, re.DOTALL)
    blocks = protocol.replace("\n ", " ").split("\n\n")
    fields = ["type", *(field.encode_name for field in msgspec.structs.fields(frame))]
    assert fields in [re.findall(r'"(\w+)":', block) for block in blocks]


@pytest.mark.integration
def test_every_option_is_an_option_of_the_command(text):
    done = subprocess.run(
        [sys.executable, "-m", "splitbrain.raft_impl", "--help"], capture_output=True, text=True, timeout=20
    )
    own = re.sub(r"`splitbrain [^`]+`", "", text)
    for option in sorted(set(re.findall(r"(?<![-\w])--[a-z][a-z-]+", own))):
        assert option in done.stdout, option


def test_the_example_is_valid_python(text):
    (example,) = re.findall(r"```python\n(.*?)```", text, re.DOTALL)
    compile(example, "raft_impl/README.md", "exec")


def test_every_test_and_file_named_for_a_section_exists(text):
    """One for each section and figure of the paper."""
    section = text[text.index("## The paper, section by section") : text.index("`RaftCore` is a state machine")]
    tests, code = Path(__file__).parent, DOCUMENT.parents[1] / "raft_impl"
    sources = "".join(path.read_text() for path in tests.glob("test_*.py"))
    for row in re.findall(r"^\| (?:[\dD].*)$", section, re.MULTILINE):
        *_, files, named = (re.findall(r"`([^`]+)`", cell) for cell in row.strip("| ").split(" | "))
        assert all((code / name).exists() for name in files), row
        for name in named:
            exists = (tests / name).exists() or (tests / "transcripts" / name).exists()
            assert exists or f"class {name}" in sources, name
