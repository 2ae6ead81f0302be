"""Positions in a node's log stay valid when its middle is removed, and lines that matter are not removed."""

from __future__ import annotations

import json

import pytest

from splitbrain.harness.agent.logs import LogFollower, count_printed_bytes, read_last_lines
from splitbrain.harness.agent.processes.supervisor import (
    HEAD_BYTES,
    KEPT_PATTERNS_FILE,
    MAX_LOG_BYTES,
    read_log,
    shorten_log,
)
from splitbrain.harness.checks.logs import check_log_patterns, measure_logs

CHATTER = b"x" * 1023 + b"\n"
FLOOD = CHATTER * (MAX_LOG_BYTES // len(CHATTER) + 1)


class Log:
    """A log that is shortened after each write, as the supervisor does."""

    def __init__(self, directory):
        self.path, self.printed = directory / "node.log", 0

    def write(self, text):
        with self.path.open("ab") as file:
            file.write(text)
        shorten_log(self.path)
        self.printed += len(text)
        return self.printed


@pytest.fixture
def log(tmp_path):
    return Log(tmp_path)


def test_positions_count_the_bytes_that_were_removed(log):
    early, removed = log.write(b"early\n"), log.write(FLOOD + b"removed\n")
    late = log.write(FLOOD + b"late\n")
    log.write(b"last\n")
    fetched = read_log(log.path)
    assert len(fetched) < MAX_LOG_BYTES < count_printed_bytes(log.path) == log.printed
    assert [read_last_lines(log.path, end)[-1:] for end in (early, removed, late, None)] == [
        ["early"],
        [],
        ["late"],
        ["last"],
    ]


@pytest.mark.integration
@pytest.mark.parametrize("before", [HEAD_BYTES - 3, HEAD_BYTES, 2 * HEAD_BYTES])
def test_the_first_line_that_matches_a_kept_pattern_survives_any_flood(log, tmp_path, before):
    (tmp_path / KEPT_PATTERNS_FILE).write_text(json.dumps(["^panic: ", "corrupt$"]))
    log.write(FLOOD[: before - 1] + b"\npanic: first\n")
    log.write(FLOOD + b"the page is corrupt\n" + FLOOD)
    log.write(FLOOD)
    assert {b"panic: first", b"the page is corrupt"} <= set(read_log(log.path).split(b"\n"))
    assert count_printed_bytes(log.path) == log.printed


def test_a_follower_reports_new_complete_lines_once(log):
    follower, patterns = LogFollower(log.path), ["flush \\d+$"]
    log.write(b"flush 1\n")
    assert follower.wait(patterns, 0) == {}
    log.write(b"other\nflush 2")
    assert follower.wait(patterns, 0) == {}
    log.write(b"3\r\n")
    assert follower.wait(patterns, 0) == {patterns[0]: "flush 23"}
    assert follower.wait(patterns, 0) == {}
    log.write(FLOOD + b"flush 4\n")
    assert follower.wait(patterns, 0) == {patterns[0]: "flush 4"}


def test_a_log_that_appears_later_is_followed_from_its_beginning(log):
    follower = LogFollower(log.path)
    assert (follower.wait(["ready"], 0), count_printed_bytes(log.path), read_last_lines(log.path)) == ({}, 0, [])
    log.write(b"ready\n")
    assert follower.wait(["ready"], 0) == {"ready": "ready"}


@pytest.mark.integration
def test_neither_the_marker_nor_a_cut_line_matches_a_fatal_pattern(log, tmp_path):
    patterns = ["(?i)split.?brain", "^x+a$", "^ax+$"]
    (tmp_path / KEPT_PATTERNS_FILE).write_text(json.dumps(patterns))
    for _ in range(2):
        log.write((b"a" + b"x" * 999 + b"a\n") * (MAX_LOG_BYTES // 1000))
    assert count_printed_bytes(log.path) == log.printed
    logs = measure_logs(tmp_path.parent, [tmp_path.name], ["node.log"])
    assert check_log_patterns(patterns, logs).verdict == "valid"
