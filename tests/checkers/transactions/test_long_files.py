"""Long files of transactions stay text and go through compiled loops. Neither may change an answer."""

import json
from functools import cache
from random import Random

import msgspec
import pytest

from splitbrain.checkers import Budget, Event, History, HistoryError, ModelError, formats
from splitbrain.checkers.budget import Meter
from splitbrain.checkers.history.columnar import columns
from splitbrain.checkers.history.columnar.lazy_tables import LazyJsonTable
from splitbrain.checkers.transactions import dependencies
from splitbrain.checkers.transactions.check import check_isolation
from support.oracles.isolation_oracle import compare, recorded
from support.oracles.kernel_forms import uncompiled

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("compiled_kernels")]


@pytest.fixture(autouse=True)
def in_columns(monkeypatch):
    monkeypatch.setattr(columns, "MAX_CACHED_OPERATIONS", 0)


@cache
def beginning():
    """Return more lines than the reader decodes at first."""
    events = [{"time": 0, "type": "info", "process": "nemesis", "f": "kill", "value": {"n1": 1.5}}]
    for one in recorded(Random(1), "append", "snapshot", 1200, 5, lambda n: range(n // 10, n // 10 + 5)):
        common = {"process": one.process, "f": "txn", "node": "n" * 120}
        events.append(common | {"time": one.call_time, "type": "invoke", "value": one.value})
        events.append(common | {"time": one.return_time, "type": one.status, "value": one.result})
    return [json.dumps(event) for event in sorted(events, key=lambda event: event["time"])]


def file_with(asked, answered, directory):
    pairs = ("invoke", asked), ("ok", answered or asked)
    last = [f'{{"time": 99999, "type": "{kind}", "process": 9, "f": "txn", "value": {value}}}' for kind, value in pairs]
    (directory / "history.jsonl").write_text("\n".join([*beginning(), *last, ""]))
    return directory / "history.jsonl"


def answer(history):
    try:
        result = check_isolation(history, "list-append", "snapshot-isolation", Meter(Budget()))
    except ModelError as error:
        return str(error)
    return result.reason, result.isolation, result.schedule


@pytest.mark.rotated
@pytest.mark.parametrize(
    ("asked", "answered", "is_scanned"),
    [
        ('[[":append","x","a"], ["r","x",null]]', '[ [":append", "x", "a"], ["read", "x", ["a"]] ]', True),
        ('[["append", "1", 1], ["r", 1, [999999]]]', None, True),
        ("[]", None, True),
        ('[["append", "]],", "]]"], ["append", "]],", "["], ["r", "]],", ["]]", "["]]]', None, True),
        ('[["append", "x", 1], ["r", "\\u0078", []]]', None, False),
        ('[["append", "a long key", 1], ["r", "a long kez", []]]', None, False),
        ('[["append", "x", 0], ["r", "x", [18446744073709551616]]]', None, False),
        ('[["append", "x", 1], ["r", "x", [-1]]]', None, False),
        ('[["append", "x", 1], ["r", "x", [1.5]]]', None, False),
        ('[["append", "x", 1], ["r", "x", [[1]]]]', None, False),
        ('[["r", "x", [null]]]', None, False),
        ('[["r", "x", 1]]', None, False),
        ('[["r", "x", [], []]]', None, False),
        ('[["append", "x"]]', None, False),
        ('[["w", "x", 1]]', None, False),
        ('[["append", "x", 1]]', '[["append", "x", 2]]', False),
        ('[["r", "x", null]]', "[]", False),
        ('[["r", "x", null]]', "null", False),
    ],
)
def test_texts_mean_what_objects_mean(asked, answered, is_scanned, tmp_path):
    path = file_with(asked, answered, tmp_path)
    of_texts = formats.read(path)
    assert isinstance(of_texts.operations.recording.table, LazyJsonTable)
    assert (dependencies.scan_table(of_texts) is not None) == is_scanned
    of_objects = History.of_events(msgspec.json.Decoder(Event).decode_lines(path.read_bytes()), str(path))
    with uncompiled():
        expected = answer(of_objects)
    assert answer(of_texts) == expected


def test_limits_hold_for_texts_too(tmp_path):
    with pytest.raises(HistoryError, match="deep"):
        answer(formats.read(file_with("[" * 1500 + "]" * 1500, None, tmp_path)))


@pytest.mark.rotated
@pytest.mark.parametrize("model", ["list-append", "rw-register"])
@pytest.mark.usefixtures("both_kernels")
def test_both_forms_of_the_kernels_agree_with_brute_force(model):
    assert sum(len(compare(seed, model)) for seed in range(1000, 1150)) > 150
