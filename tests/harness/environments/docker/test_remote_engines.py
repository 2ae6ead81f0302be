"""Engines that are not a Docker on this machine's socket: over TLS, on another host, or Podman. A mock stands in."""

from __future__ import annotations

import asyncio
import json
import shutil
import ssl
import struct
import subprocess
import threading
from contextlib import closing
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import certifi
import pytest

from splitbrain.harness.environments.docker import engine, execution, resources
from splitbrain.harness.environments.docker.base_image import require_image

DEADLINE_S = 30.0


class Podman(BaseHTTPRequestHandler):
    """Has no /distribution, finds the first subnet taken, and runs a program that answers one line in three frames."""

    def answer(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path, asked = self.path.removeprefix("/v1.41").partition("?")[0], self.server.asked
        is_first = path not in asked
        asked.append(path)
        if path == "/exec/1/start":
            self.wfile.write(b"HTTP/1.1 101 UPGRADED\r\n\r\n")
            frames = [(1, self.rfile.readline()), (2, b"a warning"), (1, b"again")]
            self.wfile.write(b"".join(struct.pack(">BxxxL", stream, len(data)) + data for stream, data in frames))
            self.rfile.readline()
        elif path.startswith("/distribution"):
            self.reply(404, {"message": "Not Found"})
        elif path.endswith("/json") and "/images/create" not in asked:
            self.reply(404, {"message": "No such image"})
        elif path == "/networks/create" and is_first:
            self.reply(500, {"message": "subnet 10.213.0.0/24 is already used on the host or by another config"})
        else:
            self.reply(200, [] if path == "/networks" else {"ApiVersion": "1.41", "Id": "1"})

    def reply(self, status, content):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(content).encode())

    do_GET = do_POST = answer  # noqa: N815


@pytest.fixture
def asked(tmp_path, monkeypatch):
    """Serve the mock over TLS, with the variables of a company's network, and return the paths that it was asked."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed")
    make = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=engine -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*make.split(), "-keyout", "key.pem", "-out", "cert.pem"], cwd=tmp_path, check=True, timeout=60)
    shutil.copy(tmp_path / "cert.pem", tmp_path / "ca.pem")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Podman) as server:
        server.socket, server.asked = context.wrap_socket(server.socket, server_side=True), []
        monkeypatch.setenv("DOCKER_HOST", f"tcp://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
        monkeypatch.setenv("DOCKER_CERT_PATH", str(tmp_path))
        monkeypatch.setenv("REQUESTS_CA_BUNDLE", certifi.where())
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server.asked
        server.shutdown()


@pytest.mark.integration
def test_frames_arrive_although_tls_has_buffered_them(asked):
    async def talk():
        start = partial(execution.ExecChannel, container="n1", command=["cat"])
        with closing(await engine.DockerEngine().open("reach the agent", start)) as channel:
            channel.send(b"hello\n")
            return [await asyncio.wait_for(asyncio.to_thread(channel.receive), DEADLINE_S) for _ in range(2)]

    assert asyncio.run(talk()) == [b"hello\n", b"again"]


@pytest.mark.integration
def test_podman_pulls_without_asking_a_registry_first(asked):
    asyncio.run(require_image(engine.DockerEngine(), print, "debian"))
    assert "/images/create" in asked


@pytest.mark.integration
def test_a_subnet_that_podman_finds_taken_is_passed_over(asked):
    create = partial(resources.create_network, run="splitbrain-1", requested=None, internal=True)
    asyncio.run(engine.DockerEngine().call("create a network", create))
    assert asked.count("/networks/create") == 2


@pytest.mark.parametrize(
    ("named", "address"),
    [
        *((local, "127.0.0.1") for local in ("", "unix:///run/podman.sock", "tcp://:2375", "tcp://localhost:2375")),
        *((other, "192.0.2.7") for other in ("tcp://192.0.2.7:2376", "192.0.2.7:2375", "ssh://admin@192.0.2.7")),
    ],
)
def test_ports_are_published_on_the_machine_of_the_engine(monkeypatch, named, address):
    monkeypatch.setenv("DOCKER_HOST", named)
    assert engine.machine_address() == address
