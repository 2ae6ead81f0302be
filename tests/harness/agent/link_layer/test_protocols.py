"""The names of requests, and what replies say about their effect."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.agent.link_layer.names import AFTER, ERROR, POINTS_BY_OUTCOME, RequestPoint, parse_point
from splitbrain.harness.agent.link_layer.protocols import detect_protocol, generalize

STARTUP = b"\0\0\0\x17\0\3\0\0user\0postgres\0\0"


def http(line, *headers):
    return "\r\n".join([f"{line} HTTP/1.1", "Host: s3", *headers, "", ""]).encode()


def resp(*commands):
    words = [command.split() for command in commands]
    return "".join(f"*{len(each)}\r\n" + "".join(f"${len(w)}\r\n{w}\r\n" for w in each) for each in words).encode()


def message(kind, *fields):
    body = "".join(f"{field}\0" for field in fields).encode()
    return kind.encode() + (len(body) + 4).to_bytes(4) + body


def read(head):
    return detect_protocol(head).read_request(head)


def classify(request):
    return parse_point(str(RequestPoint(AFTER, "db", request.name)))


class Session:
    """A connection to PostgreSQL."""

    def __init__(self):
        self.protocol = detect_protocol(STARTUP)
        self.protocol.read_request(STARTUP)

    def ask(self, sql, tag="OK"):
        request = self.protocol.read_request(message("Q", sql))
        self.protocol.shows_effect(message("C", tag))
        return request


@pytest.mark.parametrize(
    ("head", "name"),
    [
        (http("PUT /t/_versions/17.manifest", "If-None-Match: *"), "PUT /t/_versions/#.manifest (if-none-match)"),
        (http("PUT http://s3:9000/t/a?uploadId=x1&partNumber=2"), "PUT /t/a?partNumber&uploadId"),
        (http("GET /t/17", "If-Match: 3"), "GET /t/# (read)"),
        (resp("RPUSH set:3 17"), "RPUSH set:#"),
        (resp("lrange set:3 0 -1"), "LRANGE set:# (read)"),
        (resp("MULTI", "HSET job:1 a b", "RPUSH queue 1", "EXEC"), "MULTI HSET RPUSH EXEC job:#"),
        (resp("MULTI", "GET a", "EXEC"), "MULTI GET EXEC a (read)"),
        (resp("EVALSHA 3f2a9c0011 1 a"), "EVALSHA 3f2a9c"),
        (b"\x16\3\1" + bytes(300), "up to 512 bytes"),
    ],
)
def test_requests_have_names(head, name):
    assert read(head).name == name


@given(st.text("/a1: ", min_size=1))
def test_only_a_request_in_http_can_get_the_status_500(text):
    def can_get_error(request):
        return re.search(POINTS_BY_OUTCOME[ERROR], str(classify(request))) is not None

    assert can_get_error(read(http(f"PUT /{text.replace(' ', '')}")))
    assert not can_get_error(read(resp(f"SET {text} 1")))
    assert not can_get_error(read(resp(f"EVALSHA {text} 1")))
    assert not can_get_error(Session().ask(f"INSERT {text}"))
    assert not can_get_error(Session().ask(f"INSERT INTO {text}"))


@given(st.uuids(), st.integers(0))
def test_identifiers_do_not_change_a_name(uuid, number):
    if any(character.isdigit() for character in str(uuid)):
        assert generalize(f"/t/{number}/{uuid}.txn") == "/t/#/#.txn"


@pytest.mark.parametrize(
    ("head", "reply", "has_effect"),
    [
        (http("PUT /a"), b"HTTP/1.1 200 OK\r\n\r\n", True),
        (http("PUT /a"), b"HTTP/1.1 412 Precondition Failed\r\n\r\n", False),
        (http("PUT /a"), b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 201 Created\r\n\r\n", True),
        (resp("RPUSH a 1"), b":1\r\n", True),
        (resp("RPUSH a 1"), b"-LOADING\r\n", False),
        (resp("LPOP a"), b"$-1\r\n", False),
        (resp("EVALSHA 3f2a9c 0"), b"$-1\r\n", True),
        (STARTUP, message("C", "UPDATE 1"), True),
        (STARTUP, message("C", "UPDATE 0"), False),
        (STARTUP, message("C", "ROLLBACK"), False),
        (STARTUP, message("E", "SERROR", "C40001"), False),
    ],
)
def test_a_reply_shows_whether_its_request_took_effect(head, reply, has_effect):
    protocol = detect_protocol(head)
    protocol.read_request(head)
    assert protocol.shows_effect(reply) == has_effect


def test_a_commit_is_named_after_the_last_write_that_changed_something():
    session = Session()
    session.ask("BEGIN")
    write = session.ask("UPDATE jobs SET state = 'running' WHERE id = 1", "UPDATE 1")
    session.ask("DELETE FROM locks WHERE id = 1", "DELETE 0")
    assert classify(session.ask("SELECT * FROM jobs FOR UPDATE")).is_read
    commit = session.ask("COMMIT")
    assert commit.name == f"COMMIT ({write.name})"
    assert classify(commit).is_commit
    assert classify(session.ask("COMMIT")).is_read


def test_statements_differ_by_their_columns_and_not_by_their_values():
    names = [
        Session().ask(sql).name
        for sql in (
            "UPDATE jobs SET a = 'x' WHERE id = 1",
            "UPDATE jobs SET a = 'y' WHERE id = 2",
            "UPDATE jobs SET b = 1",
        )
    ]
    assert names[0] == names[1] != names[2]


def test_a_prepared_statement_keeps_its_name():
    session = Session()
    sql = "INSERT INTO jobs VALUES ($1)"
    assert session.protocol.read_request(message("P", "s1", sql) + message("S")) is None
    executed = session.protocol.read_request(message("B", "", "s1") + message("E", "") + message("S"))
    assert executed.name == Session().ask(sql).name


def test_credentials_are_not_kept():
    requests = [
        read(resp("AUTH hunter")),
        read(resp("HELLO 3 AUTH me hunter")),
        read(http("PUT /a?signature=hunter", "Authorization: hunter")),
        Session().ask("ALTER ROLE me PASSWORD 'hunter'"),
    ]
    assert "hunter" not in repr(requests)


@given(
    st.sampled_from([http("GET /"), resp("PING"), STARTUP, b"?"]),
    st.lists(st.binary(min_size=1), max_size=4),
    st.data(),
)
def test_any_bytes_give_a_short_and_printable_point(first, chunks, data):
    protocol = detect_protocol(first)
    protocol.read_request(first)
    for chunk in chunks:
        frame = data.draw(
            st.sampled_from([b"%b", b"PUT /%b HTTP/1.1\r\n", b"*1\r\n$1\r\nX\r\n$1\r\n%b", b"Q\0\0\1\0%b"])
        )
        request = protocol.read_request(frame % chunk)
        protocol.shows_effect(chunk)
        texts = [protocol.summarize_reply(chunk), *(request[:2] if request else ())]
        assert all(text.isascii() and text.isprintable() and len(text) < 200 for text in texts)
