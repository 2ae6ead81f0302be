"""The programs of `tenant_store`. Usage: tenant_programs.py (helper | server PORT DATA HELPER | client ...)

The server puts its secrets into the paths of its requests and into the names of its files.
"""

import json
import os
import socket
import socketserver
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

HELPER_PORT = 9000


def run_helper():
    sets = {}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            key, *added = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            sets.setdefault(key, []).extend(added)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(sets[key]).encode())

        do_GET = do_POST  # noqa: N815

        def log_message(self, *arguments):
            pass

    ThreadingHTTPServer(("", HELPER_PORT), Handler).serve_forever()


def run_server(port, data, helper):
    password = Path("kv.conf").read_text().split()[-1]
    target = f"/{os.environ['TENANT_TOKEN']}/sets?{os.environ['ACCESS_KEY']}"
    Path(data).mkdir(exist_ok=True)

    def ask_helper(method, body):
        with socket.create_connection((helper, HELPER_PORT), 2) as connection:
            connection.sendall(f"{method} {target} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            return json.loads(connection.makefile("rb").read().partition(b"\r\n\r\n")[2])

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            name, *arguments = json.loads(self.rfile.readline())
            with Path(data, f"{password}.log").open("a") as log:
                print(name, file=log, flush=True)
                os.fsync(log.fileno())
            for _ in range(3):  # the bug: a retry adds the element twice
                try:
                    members = ask_helper("POST" if name == "add" else "GET", json.dumps(arguments))
                except (OSError, ValueError):
                    continue
                self.wfile.write(json.dumps(members).encode() + b"\n")
                return

    socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
    socketserver.ThreadingTCPServer(("", int(port)), Handler).serve_forever()


def run_client(*arguments):
    Path("client-arguments.json").write_text(json.dumps(arguments))
    print(json.dumps({"type": "ready", "operations": ["add", "members"]}), flush=True)
    for request in map(json.loads, sys.stdin):
        try:
            address = os.environ["SPLITBRAIN_ADDRESS"], int(os.environ["SPLITBRAIN_PORT"])
            with socket.create_connection(address, 3) as connection:
                connection.sendall(json.dumps([request["f"], *request["args"]]).encode() + b"\n")
                members = json.loads(connection.makefile().readline())
            reply = {"type": "ok", "value": members if request["f"] == "members" else None}
        except (OSError, ValueError) as error:
            reply = {"type": "info", "error": f"{error} with {' '.join(arguments)}"}
        print(json.dumps({"id": request["id"], **reply}), flush=True)


if __name__ == "__main__":
    {"helper": run_helper, "server": run_server, "client": run_client}[sys.argv[1]](*sys.argv[2:])
