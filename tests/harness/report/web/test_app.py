"""`splitbrain serve`, as a browser and as an attacker see it. One server answers all requests of this file."""

from __future__ import annotations

import io
import os
import re
import shutil
import signal
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes, urljoin

import pytest

from splitbrain.harness.report.page.content import build_report

pytestmark = pytest.mark.integration

if TYPE_CHECKING:
    from playwright.sync_api import Browser

SERVE = (sys.executable, "-m", "splitbrain", "serve")


ODD_NAMES = (b"not text \xff", b"a line\nbreak", b"a#b?c%41 <d>&")


class Client:
    """Sends requests as they are written, which browsers and most libraries would not."""

    def __init__(self, port: int) -> None:
        self.port = port

    def get(self, path: str, method: str = "GET", **headers: str) -> tuple[HTTPResponse, bytes]:
        connection = HTTPConnection("127.0.0.1", self.port, timeout=60)
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        content = response.read()
        connection.close()
        return response, content


@pytest.fixture(scope="module")
def store(stale_read: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A store with a failed run, one that is under way, and what people leave lying about."""
    home = tmp_path_factory.mktemp("serve")
    (home / "secret.txt").write_text("secret")
    store = home / "store"
    failed = store / "test" / "failed"
    shutil.copytree(stale_read, failed)
    (failed / "report.html").write_text(build_report(failed).render_html())
    under_way = store / "test" / "under-way"
    shutil.copytree(stale_read, under_way)
    for name in ("results.json", "artefact.json", "report.html"):
        (under_way / name).unlink(missing_ok=True)
    history = (under_way / "history.jsonl").read_bytes()
    (under_way / "history.jsonl").write_bytes(history[: len(history) // 2])
    for name in ("results.json", "history.jsonl", "huge"):
        damaged = Path(shutil.copytree(stale_read, store / "damaged" / name, ignore=shutil.ignore_patterns("n?")))
        if name == "huge":
            os.truncate(damaged / "history.jsonl", 2 << 30)
        else:
            (damaged / name).write_bytes(b"{[\x00\xff" * 1000)
    shrunk = Path(shutil.copytree(stale_read, failed / "shrunk", ignore=shutil.ignore_patterns("report.html")))
    (shrunk / "shrink.json").write_text('{"original": "/moved/test/failed"}')
    (store / "current").symlink_to("test/failed/shrunk")
    (store / "latest").symlink_to("test/failed")
    (failed / "out").symlink_to(home)
    (failed / "out.txt").symlink_to(home / "secret.txt")
    (failed / "passwd.txt").symlink_to("/etc/passwd")
    (failed / "evil.html").write_text("<script>alert(1)</script>")
    os.mkfifo(failed / "pipe.txt")
    odd = store / "test" / "odd"
    odd.mkdir()
    for name in ODD_NAMES:
        (odd / os.fsdecode(name)).write_text("found")
    return store


@pytest.fixture(scope="module")
def client(store: Path) -> Iterator[Client]:
    files = {path: os.lstat(path).st_mtime_ns for path in store.rglob("*")}
    server = subprocess.Popen([*SERVE, "--port", "0", "--store", store], stdout=subprocess.PIPE, text=True)
    assert server.stdout is not None
    found = re.search(r"127\.0\.0\.1:(\d+)", server.stdout.readline())
    assert found
    yield Client(int(found[1]))
    server.send_signal(signal.SIGTERM)
    assert server.wait(timeout=30) == 130
    assert {path: os.lstat(path).st_mtime_ns for path in store.rglob("*")} == files, "it wrote to the store"


def test_it_lists_runs_and_filters_them(client: Client) -> None:
    _, page = client.get("/")
    assert b"/store/test/failed/report.html" in page
    assert b"/store/test/under-way/report.html" in page
    _, page = client.get("/?verdict=invalid&nemesis=kill&system=raft&since=2020-01-01")
    assert b"/store/test/failed/report.html" in page
    assert b"under-way/" not in page
    for query in ("verdict=valid", "nemesis=membership", "system=etcd", "until=2020-01-01", "version=none"):
        assert b"No run matches" in client.get(f"/?{query}")[1], query


def test_a_shrunk_run_links_to_its_original_even_through_a_symlink(client: Client) -> None:
    link = re.search('id="original" href="([^"]*)"', client.get("/store/current/report.html")[1].decode())
    assert link
    assert urljoin("http://localhost/store/current/", link[1]) == "http://localhost/store/test/failed/report.html"


@pytest.mark.parametrize("query", ["verdict=perhaps", "since=yesterday", "page=0", "page=x", "page=" + "9" * 50])
def test_a_wrong_filter_is_explained(client: Client, query: str) -> None:
    response, page = client.get(f"/?{query}")
    assert response.status == 422
    assert query.partition("=")[0] in page.decode()


def test_it_shows_runs_and_follows_one_that_is_under_way(client: Client) -> None:
    response, page = client.get("/store/latest/report.html")
    assert b"no single correct copy" in page
    assert response.headers["Refresh"] is None
    assert "sandbox allow-scripts" in response.headers["Content-Security-Policy"]
    response, page = client.get("/store/test/under-way/report.html")
    assert b"it ended before it was checked" in page
    assert response.headers["Refresh"]


@pytest.mark.parametrize(
    "path",
    [
        *("/store/../secret.txt", "/store/%2e%2e/secret.txt", "/store/..%2fsecret.txt", "/store//etc/passwd"),
        *("/store/test/failed/out.txt", "/store/test/failed/out/secret.txt", "/store/test/failed/passwd.txt"),
        *("/store/test/failed/out/", "/store/test/failed/pipe.txt", "/store/%00", "/store/" + "x" * 5000, "/store/no"),
        *("/zip/../", "/zip/test/failed/out", "/zip/", "/zip/no", "/zip/test/failed/evil.html", "/elsewhere"),
    ],
)
def test_nothing_outside_the_store_is_read(client: Client, path: str) -> None:
    response, content = client.get(path)
    assert response.status == 404
    assert b"secret\n" not in content
    assert b"root:" not in content


def test_only_this_machine_by_its_own_name_may_read_and_nobody_may_write(client: Client) -> None:
    assert client.get("/", Host="evil.example")[0].status == 400
    assert client.get("/", Host="localhost:1234")[0].status == 200
    for method in ("POST", "PUT", "DELETE"):
        assert client.get("/store/test/failed/results.json", method)[0].status == 405


def test_what_a_store_has_never_runs_as_a_page_of_the_server(client: Client) -> None:
    response, content = client.get("/store/test/failed/evil.html")
    assert content == b"<script>alert(1)</script>"
    assert response.headers["Content-Type"].startswith("text/plain")
    assert response.headers["X-Content-Type-Options"] == "nosniff"


def test_files_are_listed_and_sent_whatever_their_names(client: Client) -> None:
    addresses = re.findall(r'href="\./([^"]+)"', client.get("/store/test/odd/")[1].decode())
    assert {unquote_to_bytes(address) for address in addresses} == set(ODD_NAMES)
    assert {client.get(f"/store/test/odd/{address}")[1] for address in addresses} == {b"found"}
    assert len(zipfile.ZipFile(io.BytesIO(client.get("/zip/test/odd")[1])).namelist()) == len(ODD_NAMES)


def test_a_run_is_sent_as_a_zip_archive_without_its_links(client: Client, store: Path) -> None:
    archive = zipfile.ZipFile(io.BytesIO(client.get("/zip/test/failed")[1]))
    assert archive.testzip() is None
    assert archive.read("failed/results.json") == (store / "test/failed/results.json").read_bytes()
    assert not {"failed/passwd.txt", "failed/out.txt", "failed/pipe.txt"} & set(archive.namelist())


@pytest.mark.slow
def test_many_may_read_at_once(client: Client) -> None:
    paths = ["/", "/campaigns", "/store/", "/store/latest/history.jsonl", "/zip/test/failed"] * 4
    with ThreadPoolExecutor(20) as readers:
        assert {response.status for response, _ in readers.map(client.get, paths)} == {200}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "status", "said"),
    [
        ("results.json", 200, b"it ended before it was checked"),
        ("history.jsonl", 422, b"history.jsonl"),
        ("huge", 422, b"its history has 2048 MB"),
    ],
)
def test_damaged_and_huge_files_are_shown_or_refused(client: Client, name: str, status: int, said: bytes) -> None:
    response, page = client.get(f"/store/damaged/{name}/report.html")
    assert response.status == status, page
    assert said in page


@pytest.mark.slow
def test_a_page_works_in_its_sandbox(client: Client, browser: Browser) -> None:
    page = browser.new_page()
    troubles: list[str] = []
    page.on("console", lambda message: troubles.append(message.text))
    page.on("pageerror", lambda error: troubles.append(str(error)))
    page.goto(f"http://127.0.0.1:{client.port}/store/latest/report.html")
    page.click("#closer")
    page.wait_for_url(re.compile("#."))
    page.click("nav a")
    assert page.inner_text("h1") == "Runs"
    page.close()
    assert troubles == []
