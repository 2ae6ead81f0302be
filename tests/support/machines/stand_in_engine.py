"""A stand-in for a Docker Engine, which has some images, pulls others, builds nothing, and notes what it is asked."""

import base64
import gc
import json
import socketserver
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qs, unquote, urlsplit


class StandInEngine(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, path):
        super().__init__(str(path), _Handler)
        self.url = f"unix://{path}"
        self.info = {"ID": "x", "DockerRootDir": "/x", "CgroupDriver": "systemd", "CpuCfsQuota": True}
        self.images = set()
        self.needs_login = False
        self.posts = []
        """The last part of the path, the query and the decoded logins of each POST."""


@contextmanager
def serve_engine(directory):
    with StandInEngine(directory / "engine.sock") as engine:
        threading.Thread(target=engine.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield engine
        finally:
            engine.shutdown()
            gc.collect()  # or the finalizers of the SDK's connection pools would run in some later test


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        path = unquote(urlsplit(self.path).path)
        image = path.partition("/images/")[2].removesuffix("/json")
        if path.endswith("/info"):
            self._reply(200, self.server.info)
        elif "/distribution/" in path and self.server.needs_login and not self._read_logins():
            self._reply(401, {"message": "access denied"})
        elif image in self.server.images:
            self._reply(200, {"Id": "sha256:" + "1" * 64})
        elif image:
            self._reply(404, {"message": "No such image"})
        elif path.endswith(("/containers/json", "/networks")):
            self._reply(200, [])
        else:
            self._reply(200, {"Volumes": [], "Version": "1", "ApiVersion": "1.44", "Os": "linux", "Arch": "amd64"})

    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        url = urlsplit(self.path)
        query = {name: value for name, (value,) in parse_qs(url.query).items()}
        self.server.posts.append((url.path.rpartition("/")[2], query, self._read_logins()))
        if "fromImage" in query:
            self.server.images.add(f"{query['fromImage']}:{query['tag']}")
            self._reply(200, {})
        else:
            self._reply(500, {"message": "the stand-in creates nothing"})

    def _read_logins(self):
        header = self.headers.get("X-Registry-Auth") or self.headers.get("X-Registry-Config")
        logins = json.loads(base64.urlsafe_b64decode(header)) if header else {}
        return {key: value for key, value in logins.items() if value}

    def _reply(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Api-Version", "1.44")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass
