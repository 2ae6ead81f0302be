"""`splitbrain check` finds the leases in a file, and asks only for what the verdict depends on."""

import json
import re

import pytest

from support.processes import check_command

VALID, INVALID, ASKS = 0, 1, 254


def two_grants(second_s, fields, tokens=(None, None), unit=("", 1.0)):
    suffix, scale = unit
    rows = []
    for owner, start, token in zip("ab", (0, second_s), tokens, strict=True):
        times = {f"start{suffix}": round(start * scale, 3), f"end{suffix}": round((start + 0.1) * scale, 3)}
        rows.append({"process": owner, "f": "acquire", "value": owner, "result": token or True, **times, **fields})
    return rows


def expiring_key(gone_s, fields, later=()):
    rows = [
        {"f": "put", "value": "x", "start_s": 0.0, "end_s": 0.1, **fields},
        {"f": "get", "result": "x", "start_s": 0.2, "end_s": 0.3},
        {"f": "get", "result": None, "start_s": gone_s, "end_s": gone_s + 0.1},
        *({"f": "get", "result": result, "start_s": 100, "end_s": 101} for result in later),
    ]
    return [{"process": 0, "key": "k", **row} for row in rows]


@pytest.fixture
def run(tmp_path):
    def run(rows, options=""):
        path = tmp_path / "history.jsonl"
        path.write_text("".join(json.dumps(row) + "\n" for row in rows))
        return check_command.run(path, *options.split())

    return run


def list_options(ended):
    assert (ended.exit_code, ended.stderr.count("\n")) == (ASKS, 1), ended
    return set(re.findall(r"--[a-z-]+", ended.stderr))


@pytest.mark.parametrize(
    "fields",
    [
        {"ttl_ms": 10_000},
        {"leaseDurationSeconds": 10},
        {"expires_in_ms": "10000"},
        {"ttl": "10s"},
        {"options": {"ttl_ms": 10_000}},
        {"lease": 7587869165412, "ttl_s": 10},
    ],
    ids=str,
)
def test_a_field_with_a_unit_needs_no_option(run, fields):
    assert [run(two_grants(time, fields, unit=("_ms", 1000))).exit_code for time in (9, 10)] == [INVALID, VALID]
    assert [run(expiring_key(time, fields)).exit_code for time in (9, 10)] == [INVALID, VALID]


def test_two_holders_with_rising_tokens_are_invalid_in_any_unit_of_time(run):
    assert run(two_grants(0.5, {"ttl_ms": 10_000}, tokens=(1, 2))).exit_code == INVALID


def test_an_unclear_unit_of_the_lease_is_asked_for(run):
    rows = expiring_key(5, {"ttl": 1})
    assert "--lease-unit" in list_options(run(rows))
    codes = [run(rows, options).exit_code for options in ("--lease-unit s", "--lease-unit m", "--ignore ttl")]
    assert codes == [VALID, INVALID, INVALID]


def test_a_comma_that_may_separate_thousands_is_not_guessed(run):
    assert run(expiring_key(5, {"ttl_s": "1,5"})).exit_code == VALID
    assert "--lease" in list_options(run(expiring_key(5, {"ttl_s": "1,500"})))


def test_an_unclear_unit_of_the_times_is_asked_for(run):
    rows = two_grants(20, {"ttl_ms": 10_000})
    assert list_options(run(rows)) == {"--time-unit"}
    assert [run(rows, f"--time-unit {unit}").exit_code for unit in ("s", "ms")] == [VALID, INVALID]


@pytest.mark.parametrize(
    "fields", [{"ttl": 1}, {"lease": 7587869165412}, {"lease_id": "a1"}, {"expires_at": 17}], ids=str
)
def test_a_verdict_that_holds_for_every_reading_is_given(run, fields):
    assert run(expiring_key(5, fields)[:2]).exit_code == VALID
    assert run(expiring_key(5, fields, later=["x"])).exit_code == INVALID


@pytest.mark.parametrize("name", ["lease", "lease_id"])
def test_the_id_of_a_lease_marks_the_writes_that_get_the_length(run, name):
    rows = expiring_key(5, {name: 7587869165412})
    assert "--lease" in list_options(run(rows))
    assert [run(rows, f"--lease {length}").exit_code for length in ("2s", "1m")] == [VALID, INVALID]

    permanent = [row | {"key": "other"} for row in expiring_key(5, {name: 0})]
    assert run([*rows, *({**row, "process": 1} for row in permanent)], "--lease 2s").exit_code == INVALID


def test_a_history_without_times_gets_a_verdict_only_if_times_do_not_matter(run):
    def events(*calls):
        rows = [{"process": 0, "f": f, "value": owner, "ttl_ms": 50} for f, owner in calls]
        return [row | {"type": kind} for row in rows for kind in ("invoke", "ok")]

    assert run(events(("acquire", "a"), ("release", "a"), ("acquire", "b"))).exit_code == VALID
    assert run(events(("acquire", "a"), ("acquire", "b"), ("release", "a"))).exit_code == INVALID
    overlapping = events(("acquire", "a"), ("acquire", "b"))
    assert "--field" in list_options(run(overlapping))
    assert run(overlapping, "--ignore ttl_ms --lease 0").exit_code == VALID


def test_options_give_the_length_and_the_margin(run, tmp_path):
    rows = two_grants(9, {}, unit=("_ms", 1000))
    options = ["", "--lease 5s", "--lease 10s", "--lease 10s --lease-margin 1s"]
    assert [run(rows, each).exit_code for each in options] == [INVALID, VALID, INVALID, VALID]

    mapping = tmp_path / "mapping.toml"
    mapping.write_text('lease-unit = "s"\nlease-margin = "1s"\ntime-unit = "s"\n[field]\nlease = "hold"\n')
    assert [run(two_grants(time, {"hold": 10}), f"--mapping {mapping}").exit_code for time in (8, 9)] == [
        INVALID,
        VALID,
    ]


@pytest.mark.parametrize(
    ("fields", "options"),
    [
        ({}, "--lease 10"),
        ({}, "--lease-unit s"),
        ({}, "--lease-margin 1s"),
        ({"ttl": 1}, "--lease-unit days"),
        ({"ttl_ms": 1}, "--lease 10s"),
        ({"ttl_ms": 1}, "--explain"),
        ({"ttl_ms": 1}, "--lease-unit s"),
        ({"ttl_ms": 1}, "--time-unit s"),
        ({"ttl_ms": 1}, "--lease-margin 1ms"),
    ],
)
def test_an_option_that_is_malformed_or_has_no_effect_is_refused(run, fields, options):
    assert options.split()[0] in list_options(run(two_grants(9, fields, unit=("_ms", 1000)), options))


@pytest.mark.parametrize("name", ["expires_at", "expiry", "ttl_s"])
def test_a_point_in_time_is_not_taken_for_a_length(run, name):
    rows = expiring_key(5, {name: 1_767_261_600})
    assert "--lease" in list_options(run(rows))
    assert run(rows, "--lease-unit s").exit_code == ASKS
    assert run(rows, "--lease 2s").exit_code == VALID


def test_a_lease_is_not_taken_for_the_result_if_every_read_finds_nothing(run):
    put, _, gone = expiring_key(5, {"ttl": 1})
    assert "--lease-unit" in list_options(run([put, gone]))


def test_an_ignored_owner_is_asked_for_if_it_matters(run):
    def in_turn(*calls):
        times = ({"start_ms": 2000 * number, "end_ms": 2000 * number + 5} for number in range(len(calls)))
        return [{"process": 0, "f": f, "owner": owner, "ttl_ms": 1000, **next(times)} for f, owner in calls]

    assert run(in_turn(("acquire", "a"), ("acquire", "b"), ("release", "b"))).exit_code == VALID
    rows = in_turn(("acquire", "a"), ("acquire", "b"), ("release", "a"))
    assert list_options(run(rows)) == {"--field", "--ignore"}
    assert [run(rows, option).exit_code for option in ("--field value=owner", "--ignore owner")] == [INVALID, VALID]


def test_times_in_whole_seconds_may_be_rounded(run):
    def grants(second, ttl_ms):
        calls = {"a": 0, "b": second}
        return [
            {"f": "acquire", "value": who, "ttl_ms": ttl_ms, "start_s": at, "end_s": at} for who, at in calls.items()
        ]

    assert run(grants(1, 2500)).exit_code == INVALID
    assert list_options(run(grants(1, 1500))) == {"--lease-margin"}
    assert [run(grants(1, 1500), f"--lease-margin {margin}").exit_code for margin in ("1s", 0)] == [VALID, INVALID]


def test_edn_times_that_look_like_dates_are_not_taken_for_nanoseconds(tmp_path):
    path = tmp_path / "history.edn"
    calls = [f":process 0, :f :acquire, :ttl-ms 5000, :time {time}" for time in (1767261600000, 1767261610000)]
    path.write_text("".join(f"{{:type :{kind}, {call}}}\n" for call in calls for kind in ("invoke", "ok")))
    assert list_options(check_command.run(path)) == {"--time-unit"}
    assert check_command.run(path, "--time-unit", "ms").exit_code == VALID


def native_events(second_ns, *faults):
    calls = [("release", "a", 0, "fail"), ("acquire", "a", 10, "ok"), ("acquire", "b", second_ns, "ok")]
    events = [{"time": 0, "type": "info", "process": "nemesis", "f": name} for name in faults]
    for f, owner, time, outcome in calls:
        call = {"time": time, "process": 0, "f": f, "value": owner}
        events += call | {"type": "invoke"} | ({"lease_ns": 1000} if f == "acquire" else {}), call | {"type": outcome}
    return events


def test_native_times_are_nanoseconds_even_if_the_first_line_has_no_lease(run):
    assert [run(native_events(time)).exit_code for time in (900, 1100)] == [INVALID, VALID]


@pytest.mark.parametrize(("fault", "code"), [("bump-clock", VALID), ("start-partition", INVALID)])
def test_without_a_ledger_the_name_of_a_fault_decides(run, fault, code):
    assert run(native_events(900, fault)).exit_code == code


@pytest.mark.parametrize(("second", "code"), [("08", INVALID), ("11", VALID)])
def test_csv_with_dates_and_edn_have_known_units(tmp_path, second, code):
    table, edn = tmp_path / "locks.csv", tmp_path / "history.edn"
    lines = {table: ["client,op,value,ttl_ms,start,end"], edn: []}
    for owner, time in (("a", "00"), ("b", second)):
        lines[table].append(f"{owner},acquire,{owner},10000,2024-05-01T10:00:{time}Z,2024-05-01T10:00:{time}.1Z")
        call = f':process 0, :f :acquire, :value "{owner}", :time {int(time) * 10**9}'
        lines[edn] += f"{{:type :invoke, {call}, :ttl-ms 10000}}", f"{{:type :ok, {call}}}"
    for path, content in lines.items():
        path.write_text("\n".join(content) + "\n")
        assert check_command.run(path).exit_code == code
