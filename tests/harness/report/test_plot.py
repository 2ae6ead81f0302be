"""Any text of a history can be drawn in an image."""

import json
from xml.etree import ElementTree

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.report.page.content import build_report
from splitbrain.harness.report.plot import save_image

# matplotlib only warns about a missing glyph, or about a text that leaves no room for the charts.
pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def write_stale_read(path, text):
    """Write a history that has the text in its processes, its key and its values."""
    events = []
    for number, (f, value) in enumerate([("write", f"{text} 1"), ("write", f"{text} 2"), ("read", f"{text} 1")]):
        operation = {"process": f"{text} {number}", "f": f, "key": text}
        argument = None if f == "read" else value
        events.append({**operation, "type": "invoke", "time": number * 2_000_000, "value": argument})
        events.append({**operation, "type": "ok", "time": number * 2_000_000 + 1_000_000, "value": value})
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    return path


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("$5 for #1, $7 for #2", "$5 for #1, $7 for #2"),
        (r"$\frac{a}$ \$ ^_%", r"$\frac{a}$ \$ ^_%"),
        ("\0\x1b\n\uffff", r"\x00\x1b\n\uffff"),
        ("é 世界", r"é \u4e16\u754c"),
        ("W" * 10_000, "WWW..."),
    ],
    ids=["dollars", "TeX", "control characters", "missing glyphs", "long"],
)
def test_a_text_is_drawn_literally(text, shown, tmp_path):
    history, image = write_stale_read(tmp_path / "h.jsonl", text), tmp_path / "h.svg"
    assert call(["report", str(history), "--svg", "--output", str(image)]) == 0
    ElementTree.parse(image)
    assert shown in image.read_text()  # matplotlib writes each text in a comment before its outline


@pytest.mark.slow
def test_the_title_of_a_failure_may_have_any_characters(tmp_path):
    data = build_report(write_stale_read(tmp_path / "h.jsonl", "a")).data
    save_image(data, "$5 for #1, $7 for #2 \ud800\0" + "\n" * 1000, tmp_path / "h.png")
    assert (tmp_path / "h.png").read_bytes().startswith(b"\x89PNG")


@pytest.mark.slow
@pytest.mark.parametrize(("output", "message"), [("-", "--svg: needs a file"), ("no/h.svg", "name another file")])
def test_an_image_that_cannot_be_written_is_bad_input(output, message, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    history = write_stale_read(tmp_path / "h.jsonl", "a")
    assert call(["report", str(history), "--svg", "--output", output]) == 254
    assert message in capsys.readouterr().err
    assert [*tmp_path.iterdir()] == [history]
