"""The model `watch`: a history for each rule, and brute force for the rest."""

import json

import pytest
from msgspec.structs import replace

from splitbrain import ModelError, Operation, check, models
from splitbrain.checkers import formats
from splitbrain.checkers.linearizability.counterexample.record import serialize_violation
from support.oracles import watch_oracle


def op(f, value, result, status="ok", **fields):
    return Operation(f=f, value=value, result=result, status=status, call_time=0, **fields)


def put(revision, name, value, **fields):
    return op("put", [name, value], revision, **fields)


def scan(revision, *events, **fields):
    return op("scan", None, {"revision": revision, "items": [[*event[1:], event[0]] for event in events]}, **fields)


def watch(after, *events, f="watch", process=9, slot=0, **reply):
    return op(f, [slot, after], {"events": events, **reply}, process=process)


def final(*events, **fields):
    return watch(0, *events, f="final-watch", **fields)


def run(ops, **options):
    return check([replace(op, call_time=2 * n, return_time=2 * n + 1) for n, op in enumerate(ops)], "watch", **options)


def judge(ops, **options):
    result = run(ops, **options)
    return serialize_violation(result.violation).rule if result.violation else result.verdict


A, B, C, GONE = (1, "a", "x"), (2, "b", "y"), (4, "c", "z"), (3, "a", None)
PUTS, MAYBE_DELETE = [put(*A), put(*B), put(*C)], op("delete", "a", None, "info", process=5)
MANY, PART, SILENT_B = op("put-many", [["a", "x"], ["b", "y"]], 1), (1, "b", "y"), put(None, "b", "y")
CASES = [
    ("valid", [*PUTS, scan(4, A, B, C), watch(0, A), watch(None, B, C, through=9)]),
    ("valid", [*PUTS, watch(0, A, expired=2), watch(2, C)]),
    ("valid", [MANY, watch(0, PART, A)]),
    ("valid", [MAYBE_DELETE, *PUTS, scan(4, B, C)]),
    ("valid", [put(*A), op("delete", "a", False), scan(1, A)]),
    ("valid", [put(*A), SILENT_B, op("delete", "a", None), watch(0, A, B, GONE)]),
    ("valid", [*PUTS, watch(0, A), op("watch", [0, None], None, "fail", process=9), watch(None, C)]),
    ("valid", [watch(7, through=7), *PUTS, watch(0, A, B, C)]),
    ("lost event", [*PUTS, watch(0, A, C, expired=9)]),
    ("lost event", [*PUTS, watch(0, A, B, through=4)]),
    ("lost event", [MANY, watch(0, A)]),
    ("lost event", [replace(MANY, status="info"), watch(0, A)]),
    ("lost event", [put(*A), SILENT_B, put(*C), watch(0, A, C)]),
    ("lost delete event", [put(*A), op("delete", "a", 3), put(*C), watch(0, A, C)]),
    ("lost delete event", [MAYBE_DELETE, *PUTS, scan(4, B, C), watch(0, A, B, C)]),
    ("lost delete event", [put(*A), *[op("delete", "a", None)] * 2, put(*C), watch(0, A, GONE, C)]),
    ("repeated event", [*PUTS, watch(0, A, B), watch(None, B)]),
    ("repeated event", [*PUTS, watch(1, A, B)]),
    ("reordered event", [*PUTS, watch(0, B), watch(None, A)]),
    ("invented event", [put(*A), watch(0, A, B)]),
    ("invented event", [put(*A, status="fail"), watch(0, A)]),
    ("invented event", [watch(0, A), put(*A)]),
    ("invented event", [put(*A), watch(0, A, GONE), MAYBE_DELETE]),
    ("unexpected value", [put(*A), scan(2, A, B)]),
    ("split revision", [MANY, watch(0, A), watch(None, PART)]),
    ("early progress", [*PUTS, watch(0, through=2), watch(None, A, B)]),
    ("early progress", [watch(0, through=2), put(*A)]),
    ("progress goes back", [*PUTS, watch(0, A, B), watch(None, through=1)]),
    ("needless expiry", [*PUTS, watch(0, A, B, expired=2)]),
    ("stalled stream", [*PUTS, final(A, B)]),
    ("stalled stream", [put(*A), SILENT_B, final(A)]),
    ("stalled stream", [*PUTS, final(A, B, C, slot=1), final(A)]),
    ("stale scan", [*PUTS, scan(2, A, B)]),
    ("stale scan", [put(*A), SILENT_B, scan(5, A)]),
    ("stale scan", [put(*A), op("delete", "a", None), watch(0, A, GONE), scan(1, A)]),
    ("torn scan", [*PUTS, scan(4, A, C)]),
    ("torn scan", [MANY, scan(1, A)]),
    ("torn scan", [MAYBE_DELETE, put(*A), put(*B), scan(2, B)]),
    ("revision goes back", [put(*A), put(1, "b", "y")]),
    ("conflicting revisions", [put(*A), watch(0, A, (2, "a", "x"))]),
    ("lost write", [put(*A), SILENT_B, put(2, "c", "z")]),
    ("unknown", PUTS),
    ("unknown", [*PUTS, scan(4, A, B, C), watch(0, A)]),
    ("unknown", [*PUTS, watch(0, expired=4), watch(4)]),
    ("unknown", [*PUTS, watch(None, A, B, C)]),
    ("unknown", [*PUTS, watch(0, A, B, C), put(*A, key=1)]),
    ("unknown", [*PUTS, final(A, B, C, process=8), final(A)]),
]


@pytest.mark.parametrize(("expected", "ops"), CASES)
def test_each_rule_has_its_signature(expected, ops):
    assert judge(ops) == expected


@pytest.mark.parametrize(
    "malformed",
    [
        *(put(result, "d", "w") for result in (True, 0, "five", [5])),
        *(op("scan", None, reply) for reply in (None, [], {"items": []}, {"revision": True, "items": []})),
        *(watch(0, ("one", "a", "x")), watch(0, (1, "a")), watch(0, through=4.5), watch(0, progress=4)),
    ],
)
def test_a_malformed_reply_gives_unknown_and_hides_no_violation(malformed):
    assert judge([*PUTS, malformed, watch(0, A, B, C)]) == "unknown"
    assert judge([*PUTS, malformed, watch(0, A, C)]) == "lost event"


@pytest.mark.parametrize("bad", [op("put", "a", 5), op("delete", None, 5), op("watch", 0, {}), put(5, "a", "x")])
def test_a_malformed_request_is_refused(bad):
    with pytest.raises(ModelError):
        run([*PUTS, bad])


@pytest.mark.parametrize(
    ("consistency", "expected", "ops"),
    [
        ("redelivers", "valid", [watch(0, A, B, A, B, C)]),
        ("redelivers", "reordered event", [watch(0, B, A, B, C)]),
        ("redelivers", "stale scan", [scan(2, A, B, process=1)]),
        ("session-scans", "valid", [scan(2, A, B, process=1)]),
        ("session-scans", "valid", [op("scan", None, None, "fail"), scan(2, A, B)]),
        ("session-scans", "stale scan", [op("delete", "d", None, "fail", error="refused"), scan(2, A, B)]),
    ],
)
def test_a_weaker_promise_allows_only_what_it_names(consistency, expected, ops):
    assert judge([*PUTS, *ops], consistency=consistency) == expected


def test_one_kind_does_not_hide_another():
    violation = run([*PUTS, watch(0, A, C), put(*A, key=1), scan(0, key=1)]).violation
    assert [found.anomaly for found in (violation, *violation.others)] == ["lost event", "stale scan"]


@pytest.mark.parametrize("lost", [None, 700])
def test_a_long_file_is_recognized_and_has_a_small_counterexample(tmp_path, lost):
    events = [(n, "a", f"v{n}") for n in range(1, 1200)]
    ops = [watch(0), *(put(*event) for event in events), watch(None, *(e for e in events if e[0] != lost))]
    rows = (
        {"type": kind, "process": op.process, "f": op.f, "key": 0, "value": value}
        for op in ops
        for kind, value in (("invoke", op.value), ("ok", op.result))
    )
    (path := tmp_path / "history.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    history = formats.load(path).history
    result = check(history, models.guess(history))
    assert result.verdict == ("invalid" if lost else "valid")
    if lost:
        example = serialize_violation(result.violation)
        assert len(example.window) == 3
        assert [event[0] for event in example.blocked.result["events"][1:-1]] == [698, 699, 701]


COUNTS = [150, pytest.param(3000, marks=pytest.mark.slow)]


@pytest.mark.parametrize("count", COUNTS)
def test_brute_force_agrees(count):
    for seed in range(count):
        is_valid, result = watch_oracle.compare(seed)
        assert result.verdict == ("valid" if is_valid else "invalid"), seed


@pytest.mark.parametrize("count", COUNTS)
def test_without_revisions_there_is_no_false_alarm_and_no_miss_without_a_caveat(count):
    for seed in range(count):
        is_valid, result = watch_oracle.compare(seed, silent_share=0.7)
        may_miss = "partly checked" in result.reason
        assert result.verdict == ("valid" if is_valid or may_miss else "invalid"), seed


@pytest.mark.parametrize("poll_returns", [8, 10], ids=["before the delete", "after it"])
def test_a_revision_that_goes_back_is_named_whichever_reply_comes_first(poll_returns):
    reply = {"events": [[7, "d", None]], "through": 7}
    history = [
        Operation(process=0, f="put", value=["d", 1], result=5, call_time=0, return_time=1),
        Operation(process=0, f="delete", value="d", result=2, call_time=2, return_time=9),
        Operation(process=1, f="watch", value=[0, 5], result=reply, call_time=3, return_time=poll_returns),
    ]
    assert "revision goes back" in check(history, "watch").reason


def respell(operation, spell):
    """Return the operation with `spell` applied to each revision. In `CASES`, only slots are integers too."""

    def convert(value):
        if isinstance(value, dict):
            return {field: convert(item) for field, item in value.items()}
        if isinstance(value, list | tuple):
            return [convert(item) for item in value]
        return spell(value) if type(value) is int else value

    if "watch" in operation.f:
        slot, after = operation.value
        operation = replace(operation, value=[slot, convert(after)])
    return replace(operation, result=convert(operation.result))


@pytest.mark.parametrize("spell", [str, float])
def test_revisions_may_be_strings_or_floats(spell):
    for expected, ops in CASES:
        assert judge([respell(operation, spell) for operation in ops]) == expected, ops


@pytest.mark.parametrize("revision", ["", "1.5", "-1", "0x1", "9" * 5000, 1.5, 2.0**53, True], ids=lambda r: str(r)[:9])
def test_what_is_not_exactly_an_integer_is_no_revision(revision):
    assert judge([put(revision, "a", "x"), scan(1, A)]) == "unknown"
    assert judge([put(*A), scan(revision, A)]) == "unknown"


def test_names_and_values_that_look_like_revisions_stay_strings():
    change = ("1", "7", "8")
    assert judge([put(*change), op("delete", "7", "7"), watch("0", change, ("2", "7", None))]) == "valid"
