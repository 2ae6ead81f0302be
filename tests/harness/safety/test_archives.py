"""An archive that is damaged, or that `tar` would not unpack safely, is refused. Nothing here is unpacked."""

import gzip
from tarfile import CHRTYPE, DIRTYPE, FIFOTYPE, LNKTYPE, REGTYPE, SYMTYPE, XGLTYPE, TarInfo

import pytest

from splitbrain.harness.safety import archives
from splitbrain.harness.safety.archives import find_archive_problem

END = bytes(1024)
SPARSE = {"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.realsize": "9999"}


def member(name, kind=REGTYPE, target="", content=b"", mode=0o644, fields=None):
    info = TarInfo(name)
    info.type = kind
    info.linkname = target
    info.size = len(content)
    info.mode = mode
    info.pax_headers = fields or {}
    return info.tobuf() + content + bytes(-len(content) % 512)


HONEST = b"".join(
    [
        member("data", DIRTYPE, mode=0o2755),
        member("data/wal/1", content=b"x" * 700),
        member("data/" + "long" * 50, LNKTYPE, "data/wal/1"),
        member("data/wal/current", SYMTYPE, "../wal/./1"),
        member("data/lock", SYMTYPE, "host:17"),
        member("data/hole", content=b"1\n9999\n0\n", fields=SPARSE),
    ]
)
UNSAFE = {
    "beside": member("database"),
    "absolute": member("/data/x"),
    "parent": member("data/../x"),
    "renamed": member("data/x", fields={"path": "x"}),
    "renamed-sparse": member("data/x", content=b"0\n", fields={**SPARSE, "GNU.sparse.name": "x"}),
    "root-link": member("data", SYMTYPE, "x"),
    "through-link": member("data/a", SYMTYPE, ".") + member("data/a/b/c"),
    "over-link": member("data/a", SYMTYPE, "b") + member("data/a"),
    "absolute-link": member("data/a", SYMTYPE, "/x"),
    "relative-link": member("data/a/b", SYMTYPE, "../../x"),
    "two-links": member("data/b", SYMTYPE, "a/..") + member("data/a", SYMTYPE, "."),
    "hard-link": member("data/a", LNKTYPE, "x"),
    "moved-link": member("data/a/b", SYMTYPE, "..") + member("data/c", LNKTYPE, "data/a/b"),
    "device": member("data/a", CHRTYPE),
    "pipe": member("data/a", FIFOTYPE),
    "setuid": member("data/a", mode=0o4755),
    "capability": member("data/a", fields={"SCHILY.xattr.security.capability": "x"}),
    "global-header": member("data/a", XGLTYPE),
    "hidden-in-directory": member("data/a", DIRTYPE, content=member("x")),
    "hidden-by-slash": member("data/a/", content=member("x")),
    "hidden-by-size": member("data/a", content=member("x"), fields={"size": "0"}),
    "hidden-by-map": member("data/a", content=b"1\n0\n512\n", fields=SPARSE),
    "after-end": HONEST + END + member("x"),
    "checksum": HONEST.replace(b"data/lock", b"data/lick"),
    "text": b"no archive" * 200,
    "empty": b"",
}


@pytest.fixture
def judge(tmp_path):
    def find_problem(content):
        (tmp_path / "archive").write_bytes(content)
        return find_archive_problem(tmp_path / "archive")

    return find_problem


@pytest.mark.parametrize("name", UNSAFE)
def test_an_unsafe_archive_is_refused(judge, name):
    assert judge(gzip.compress(UNSAFE[name] + END))


def test_only_the_whole_archive_is_accepted(judge):
    whole = gzip.compress(HONEST + END)
    assert judge(whole) is None
    assert judge(whole[:-8] + bytes(4) + whole[-4:])
    for size in range(len(whole) - 1, -1, -7):
        assert judge(whole[:size])
    for size in range(0, len(HONEST) + 1, 256):
        assert judge(gzip.compress(HONEST[:size]))


@pytest.mark.parametrize(("limit", "value"), [("_MAX_BYTES", 2000), ("_MAX_MEMBERS", 3), ("_MAX_EXTENSION_BYTES", 9)])
def test_an_archive_is_bounded(judge, monkeypatch, limit, value):
    monkeypatch.setattr(archives, limit, value)
    assert judge(gzip.compress(HONEST + END))
