"""Who owns a lock whose operations do not name an owner."""

import pytest

from splitbrain.checkers import ModelError, check, formats
from support.samples.turns import turns


def acquire(process, result=None, value=None):
    return (process, "acquire", value, result)


def release(process, result=None, value=None):
    return (process, "release", value, result)


@pytest.mark.parametrize(
    ("rows", "verdict"),
    [
        ([acquire(0), acquire(0), release(0), release(0), acquire(1)], "valid"),
        ([acquire(0), acquire(0), release(0), acquire(1)], "invalid"),
        ([acquire(0), release(1)], "invalid"),
        ([acquire(0, True), acquire(1, False), acquire(0, True)], "valid"),
        ([acquire(0, "OK"), acquire(1, "OK")], "invalid"),
        ([acquire(0, "a"), acquire(0, "a"), acquire(1, "b")], "invalid"),
        ([acquire(0, {"client": "a"}), release(0, {"client": "a"}), acquire(1, {"client": "b"})], "valid"),
    ],
)
def test_the_process_owns_a_reentrant_lock_if_no_operation_names_an_owner(rows, verdict):
    assert check(turns(*rows), "reentrant-lock").verdict == verdict


@pytest.mark.parametrize(
    ("rows", "message"),
    [
        ([acquire(0, "a"), acquire(1, "a")], "an owner other than the process"),
        ([acquire(0, {"client": "a"}), acquire(0, {"client": "b"})], "an owner other than the process"),
        ([acquire(0, value="a"), release(0)], "the value must name the owner"),
    ],
)
def test_a_process_that_may_not_be_the_owner_is_refused(rows, message):
    with pytest.raises(ModelError, match=message):
        check(turns(*rows), "reentrant-lock")


def test_a_file_without_owners_and_processes_is_refused(tmp_path):
    (path := tmp_path / "history.csv").write_text("f,start,end\nacquire,0,1\nrelease,2,3\n")
    with pytest.raises(ModelError, match="its process is unknown"):
        check(formats.read(path), "reentrant-lock")


@pytest.mark.parametrize("model", ["lock", "reentrant-lock", "fenced-lock"])
def test_the_identifier_of_a_request_is_not_taken_for_an_owner(model):
    reply = {"client": "a", "fence": 1}
    with pytest.raises(ModelError, match='the owner may be the client "a"'):
        check(turns(acquire(0, reply, "u0"), release(0, reply, "u1")), model)
    assert check(turns(acquire(0, reply, "u0"), release(0, reply, "u0")), model).verdict == "valid"
    assert check(turns(acquire(0, reply, "u0"), acquire(1, reply | {"client": "b"}, "u1")), model).verdict != "valid"


@pytest.mark.parametrize(
    ("rows", "verdict"),
    [
        ([acquire(0, 11), acquire(1, 12), release(0)], "invalid"),
        ([acquire(0, {"owner": "a", "token": 11}), acquire(1, {"owner": "b", "token": 12}), release(0)], "invalid"),
        ([acquire(0, "11"), acquire(0, "12"), acquire(1, 13.0), release(1)], "valid"),
        ([acquire(0, 8, "a"), acquire(1, 8, "a"), release(0, value="a"), release(0, value="a")], "valid"),
        ([acquire(0, 8), acquire(0, 8), release(0), release(0), release(0)], "invalid"),
        ([acquire(0, 8), acquire(0, 9), release(0), release(0)], "invalid"),
        ([acquire(0, 8), release(0), acquire(0, 8)], "invalid"),
        ([acquire(0, 8), acquire(1, 8)], "invalid"),
        ([acquire(0, 8), acquire(1, 9), acquire(0, 8)], "invalid"),
        ([acquire(0, 8), (*acquire(1), "info"), acquire(1, 8)], "invalid"),
    ],
)
@pytest.mark.parametrize("engine", ["auto", "reference"])
def test_a_fenced_lock_tells_its_owners_apart(rows, verdict, engine):
    assert check(turns(*rows), "fenced-lock", engine=engine).verdict == verdict


@pytest.mark.parametrize(
    "rows", [[acquire(0, {"owner": "a", "token": 1}), release(1, {"owner": "a"})], [acquire(0, 7), release(0, value=7)]]
)
def test_a_fenced_lock_whose_owners_are_unclear_is_refused(rows):
    with pytest.raises(ModelError):
        check(turns(*rows), "fenced-lock")
