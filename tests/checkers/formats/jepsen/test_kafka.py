"""Histories of the kafka workloads, whose flags and final polls are not where other values are."""

import csv
import gzip
import json
import re

import pytest

from support.processes import check_command

RECORDS = [[0, 5], [1, 6], [2, 7]]
SEEK = "seek-to-beginning?"


def make_rows(final, seeks=True):
    """Return (f, value, result, flag) for a consumer that polls everything, and then again after an assign."""
    return [
        *(("send", [["send", "4", value]], [["send", "4", [offset, value]]], False) for offset, value in RECORDS),
        ("poll", [["poll"]], [["poll", {"4": RECORDS}]], False),
        ("assign", ["4", "5"], ["4", "5"], seeks),
        ("poll", [["poll"]], [["poll", {"4": final}]], False),
    ]


def to_edn(value):
    return re.sub(r'"(send|poll)"', r":\1", json.dumps(value, separators=(" ", " ")))


def list_events(rows):
    for f, value, result, seeks in rows:
        yield from (("invoke", f, value, seeks), ("ok", f, result, seeks))


def write_edn(path, rows):
    lines = (
        f"{{:process 0, :type :{kind}, :f :{f}, :value {to_edn(value)}{f', :{SEEK} true' * seeks}}}\n"
        for kind, f, value, seeks in list_events(rows)
    )
    path.write_text("{:process :nemesis, :type :info, :f :stop}\n" + "".join(lines))


def write_text(path, rows):
    lines = (f"0\t:{kind}\t:{f}\t{to_edn(value)}\n" for kind, f, value, _ in list_events(rows))
    path.write_text(":nemesis\t:info\t:stop\tnil\n" + "".join(lines))


def write_jsonl(path, rows):
    """Only the invocation has the flag."""
    records = (
        {"process": 0, "type": kind, "f": f, "value": value} | ({SEEK: seeks} if kind == "invoke" else {})
        for kind, f, value, seeks in list_events(rows)
    )
    path.write_text("".join(json.dumps(record) + "\n" for record in records))


def write_csv(path, rows):
    with path.open("w", newline="") as file:
        csv.writer(file).writerows(
            [
                ["process", "f", "start", "end", "value", "result", "seek_to_beginning"],
                *([0, f, 2 * n, 2 * n + 1, *map(json.dumps, rest)] for n, (f, *rest) in enumerate(rows)),
            ]
        )


@pytest.mark.parametrize("write", [write_edn, write_jsonl, write_csv])
@pytest.mark.parametrize(("final", "seeks", "code"), [(RECORDS, True, 0), (RECORDS, False, 1), (RECORDS[1:], True, 1)])
def test_a_consumer_starts_again_exactly_if_it_seeks(write, final, seeks, code, tmp_path):
    write(tmp_path / "history", make_rows(final, seeks))
    assert check_command.run(tmp_path / "history", "--strict").exit_code == code


@pytest.mark.parametrize(("final", "code"), [(RECORDS, 0), (RECORDS[1:], 1)])
def test_a_format_without_the_flag_allows_a_seek(final, code, tmp_path):
    write_text(tmp_path / "history.txt", make_rows(final))
    assert check_command.run(tmp_path).exit_code == code


def write_store(directory, final):
    """As Maelstrom does, write the final poll to history.edn without its records."""
    rows = make_rows(final)
    write_text(directory / "history.txt", rows)
    write_edn(directory / "history.edn", [*rows[:-2], ("assign", [4], [4], True), ("poll", *[[["poll"]]] * 2, False)])


@pytest.mark.parametrize(("final", "code"), [(RECORDS, 0), ([], 0), (RECORDS[::2], 1), (RECORDS[1:], 1)])
def test_the_final_polls_of_a_store_come_from_history_txt(final, code, tmp_path):
    write_store(tmp_path, final)
    assert check_command.run(tmp_path).exit_code == check_command.run(tmp_path / "history.edn").exit_code == code
    text = tmp_path / "history.txt"
    (tmp_path / "history.txt.gz").write_bytes(gzip.compress(text.read_bytes()))
    text.unlink()
    assert check_command.run(tmp_path).exit_code == code


def test_a_store_without_its_own_history_txt_gets_no_verdict(tmp_path):
    write_store(tmp_path, RECORDS)
    write_text(tmp_path / "history.txt", make_rows(RECORDS)[1:])
    assert check_command.run(tmp_path).exit_code == 254
    (tmp_path / "history.txt").unlink()
    assert check_command.run(tmp_path).exit_code == 2


def test_two_steps_or_two_keys_are_no_key_and_value(tmp_path):
    rows = [
        ("assign", [1, 2], [1, 2], False),
        ("txn", [["send", 1, 7], ["send", 2, 7]], [["send", 1, [0, 7]], ["send", 2, [0, 7]]], False),
        ("txn", [["poll"], ["poll"]], [["poll", {1: [[0, 7]]}], ["poll", {2: [[0, 7]]}]], False),
    ]
    write_edn(tmp_path / "history.edn", rows)
    assert check_command.run(tmp_path).exit_code == 0
