"""Whatever a program does to its log file, each line is searched, or the result says that some may not have been."""

from contextlib import closing

import pytest

from splitbrain.harness.agent.log_search import files
from splitbrain.harness.agent.log_search.files import NodeLogs
from splitbrain.harness.agent.log_search.stream import CHUNK_BYTES


@pytest.fixture
def path(tmp_path):
    (tmp_path / "db.log").write_text("ready\n")
    return tmp_path / "db.log"


@pytest.fixture
def logs(path):
    with closing(NodeLogs(path.parent, [path.name], ["panic"])) as search:
        search.catch_up()
        yield search


def append(path, text):
    with path.open("a") as file:
        file.write(text)


def summarize(logs):
    """Return the matching lines, and whether everything was searched."""
    logs.catch_up()
    found = logs.report()["db.log"]
    return sorted(match.text for match in found.matches), not found.omissions


def test_a_line_is_found_once_although_it_was_seen_unfinished(path, logs):
    append(path, "panic: o")
    assert summarize(logs) == (["panic: o"], True)
    append(path, "ne\n")
    assert summarize(logs) == (["panic: one"], True)


def test_a_renamed_log_is_read_for_as_long_as_it_is_written(path, logs):
    old = path.rename(path.with_suffix(".1"))
    append(path, "panic: new\n")
    logs.catch_up()
    append(old, "panic: old\n")
    assert summarize(logs) == (["panic: new", "panic: old"], True)


def test_a_wiped_log_is_read_to_its_end(path, logs):
    append(path, "panic: last")
    path.unlink()
    assert summarize(logs) == (["panic: last"], True)
    append(path, "panic: next\n")
    assert summarize(logs) == (["panic: last", "panic: next"], True)


def test_a_file_that_came_and_went_is_an_omission(path, logs):
    for number in (1, 2):
        path.rename(path.with_suffix(f".{number}"))
        append(path, "unseen\n")
    assert summarize(logs) == ([], False)


@pytest.mark.parametrize("text", ["panic", "panic, and more than before"])
@pytest.mark.parametrize("was_down", [False, True])
def test_an_emptied_log_is_an_omission_unless_the_node_was_down(path, logs, text, was_down):
    if was_down:
        logs.settle()
    path.write_text(text)
    assert summarize(logs) == ([text], was_down)


def test_a_node_that_has_logged_since_its_start_was_not_down(path, logs):
    logs.settle()
    append(path, "up\n")
    logs.catch_up()
    path.write_text("")
    assert summarize(logs) == ([], False)


def test_reserved_space_is_searched_once_it_is_filled(path, logs):
    with path.open("r+") as file:
        file.truncate(4096)
        logs.catch_up()
        file.write("ready\npanic\n")
    assert summarize(logs) == (["panic"], True)


def test_a_search_that_has_not_reached_the_end_says_so(path, logs):
    append(path, "x\n" * CHUNK_BYTES)
    logs.set_goal()
    assert logs.report()["db.log"].omissions
    assert summarize(logs) == ([], True)


def test_a_search_that_has_skipped_ahead_says_so(path, logs, monkeypatch):
    monkeypatch.setattr(files, "MAX_BACKLOG_BYTES", 3)
    append(path, "panic\n")
    assert summarize(logs) == ([], False)


def test_the_log_of_earlier_times_can_be_skipped(path, logs):
    append(path, "panic: last year\n")
    logs.logs["db.log"].skip_content()
    append(path, "panic: now\n")
    assert summarize(logs) == (["panic: now"], True)
