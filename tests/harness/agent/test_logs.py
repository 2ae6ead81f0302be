"""Positions in a node's log stay valid when its middle is freed, and nothing that is still needed is freed."""

from __future__ import annotations

import pytest

from splitbrain.harness.agent.logs import LogFollower, add_logged_output, count_printed_bytes, read_last_lines
from splitbrain.harness.agent.measurements import ProcessExit
from splitbrain.harness.agent.processes.supervisor import (
    EXIT_POSITIONS_FILE,
    MAX_LOG_BYTES,
    free_middle,
    is_shortened,
    read_log,
    shorten_log,
)

CHATTER = b"x" * 1023 + b"\n"
FLOOD = CHATTER * (MAX_LOG_BYTES // len(CHATTER) + 1)


class Log:
    """A log whose middle is freed after each write, as the supervisor does."""

    def __init__(self, directory):
        self.path, self.printed = directory / "node.log", 0

    def write(self, text, searched=None):
        with self.path.open("ab") as file:
            file.write(text)
        free_middle(self.path, searched)
        self.printed += len(text)
        return self.printed


@pytest.fixture
def log(tmp_path):
    return Log(tmp_path)


def test_positions_count_the_bytes_that_were_freed(log):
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


def test_only_what_was_searched_is_freed(log):
    log.write(FLOOD + b"unsearched\n" + FLOOD, searched=len(FLOOD))
    assert log.path.read_bytes().endswith(b"unsearched\n" + FLOOD)
    assert is_shortened(log.path)


def test_a_panic_survives_the_flood_of_the_next_process(log):
    end = log.write(FLOOD + b"panic: bad index\ngoroutine 1 [running]:\n")
    log.path.with_name(EXIT_POSITIONS_FILE).write_text(f"7 0 {end} 0\n")
    log.write(FLOOD)
    [ending] = add_logged_output([ProcessExit(7, 2)], log.path)
    assert ending.panic.message == "panic: bad index"


def test_a_log_is_known_to_be_shortened(log):
    log.write(FLOOD, searched=0)
    assert not is_shortened(log.path)
    shorten_log(log.path)
    assert is_shortened(log.path)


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
