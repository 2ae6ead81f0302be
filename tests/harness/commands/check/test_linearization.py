"""`--linearization` lists a legal order, and only if one was found."""

import json

import pytest

from support.processes.check_command import run
from support.samples.tables import table

TRANSFER = 'transfer,"{""from"":0,""to"":1,""amount"":1}"'


def find_linearization(tmp_path, text, *options):
    (tmp_path / "h.csv").write_text(text)
    (row,) = json.loads(run(tmp_path / "h.csv", "--json", "--linearization", *options).stdout)["files"]
    return row["linearization"]


def test_the_order_covers_all_keys_and_respects_real_time(tmp_path):
    rows = "0,read,a,1,0,10", "1,write,a,1,5,", "2,write,b,2,11,12", "0,read,a,1,13,14", "3,write,b,3,20,"
    order = find_linearization(tmp_path, "\n".join(["process,f,key,value,start,end", *rows]))
    assert [op["line"] for op in order][:4] == [3, 2, 4, 5]
    assert order[0] == {"process": 1, "f": "write", "key": "a", "value": 1, "result": None, "status": "info", "line": 3}
    assert run(tmp_path / "h.csv", "--linearization").stdout.startswith("     1 1: write [a] 1 -> ?\n")
    assert "linearization" not in run(tmp_path / "h.csv", "--json").stdout


@pytest.mark.parametrize(
    ("rows", "options"),
    [
        (["write,1", "read,2"], []),
        ([TRANSFER, 'read,"{""0"":1,""1"":2}"'], []),
        (["add,1", "read,[1]"], ["--consistency", "eventual"]),
        (['txn,"[[""append"",1,1]]"', 'txn,"[[""r"",1,[]]]"'], ["--isolation", "serializable"]),
    ],
)
def test_there_is_none_unless_linearizability_was_shown(rows, options, tmp_path):
    assert find_linearization(tmp_path, table("f,value", *rows), *options) is None
