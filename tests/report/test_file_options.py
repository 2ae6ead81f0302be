"""`splitbrain report FILE` can be told what `splitbrain check` can about a file."""

import pytest

from splitbrain.harness.cli import call

READ = '{"type":"invoke","who":0,"f":"read"}\n{"type":"ok","who":0,"f":"read","value":5}\n'


@pytest.fixture(autouse=True)
def history(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "h.jsonl").write_text(READ)


@pytest.mark.parametrize(("init", "verdict"), [(5, "valid"), (6, "invalid")])
def test_the_page_is_judged_by_the_options_and_repeats_them(tmp_path, init, verdict):
    options = f"--model counter --init {init} --order file --field process=who"
    assert call(["report", "h.jsonl", *options.split()]) == 0
    page = (tmp_path / "h.html").read_text()
    assert f"h.jsonl: {verdict}" in page
    assert f"splitbrain check h.jsonl {options}" in page


@pytest.mark.parametrize(
    "wrong",
    ["h.jsonl --model magic", "h.jsonl --model queue", "h.jsonl --isolation magic", "h.jsonl --init {", ". --init 1"],
)
def test_a_wrong_option_is_refused(wrong, capsys):
    assert call(["report", *wrong.split(), "--field", "process=who"]) == 254
    assert wrong.split()[-1] in capsys.readouterr().err
