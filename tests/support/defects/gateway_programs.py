"""A store of lists that speaks HTTP, and a gateway without state that keeps its sets there.

gateway_programs.py store PORT [volatile]
gateway_programs.py gateway PORT STORE_HOST:PORT BEHAVIOUR

The behaviour says what the gateway does after an error of the store:

- `report`: it tells its client that the outcome is unknown.
- `retry`: it repeats the request, which may add the element twice.
- `retry-once`: it repeats the request, and the store ignores an element that it has.
- `look`: it repeats the request unless the element is there by now.
- `deny`: it takes a 500 for a refusal.
- `exit`: it crashes.
"""

import collections
import http.client
import json
import os
import socketserver
import sys
import threading
import time
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

LISTS = collections.defaultdict(list)
LOG = Path("data/log")
LOCK = threading.Lock()


class Store(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self):
        body = json.dumps(LISTS[self.path]).encode()
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self):
        element = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with LOCK:
            if not (self.headers["Once"] and element in LISTS[self.path]):
                LISTS[self.path].append(element)
                if "volatile" not in sys.argv:
                    with LOG.open("a") as log:
                        log.write(json.dumps([self.path, element]) + "\n")
        self.do_GET()

    def log_message(self, *_):
        pass


class StoreError(OSError):
    pass


class Gateway(socketserver.StreamRequestHandler):
    connection_to_store = None

    def handle(self):
        for key, *element in map(json.loads, self.rfile):
            self.wfile.write(json.dumps(self.answer(f"/sets/{key}", element)).encode() + b"\n")

    def answer(self, path, element):
        behaviour = sys.argv[4]
        for attempt in range(100):
            try:
                if behaviour == "look" and attempt and element and element[0] in self.ask(path, []):
                    return ["ok", None]
                return ["ok", self.ask(path, element, {"Once": "yes"} if behaviour == "retry-once" else {})]
            except (OSError, http.client.HTTPException) as error:
                self.connection_to_store = None
                if behaviour == "exit":
                    traceback.print_exc()
                    os._exit(1)
                if behaviour in ("report", "deny"):
                    return ["fail" if behaviour == "deny" and isinstance(error, StoreError) else "info", repr(error)]
                time.sleep(0.02)
        return ["info", "the store does not answer"]

    def ask(self, path, element, headers=()):
        self.connection_to_store = connection = self.connection_to_store or http.client.HTTPConnection(sys.argv[3])
        body = json.dumps(element[0]) if element else None
        connection.request("POST" if element else "GET", path, body, dict(headers))
        response = connection.getresponse()
        if response.status != 200:
            raise StoreError(response.status)
        return json.load(response)


if __name__ == "__main__":
    print("starting", sys.argv[1], flush=True)
    socketserver.TCPServer.allow_reuse_address = socketserver.ThreadingMixIn.daemon_threads = True
    socketserver.TCPServer.request_queue_size = 64
    if sys.argv[1] == "store":
        for line in LOG.read_text().splitlines() if LOG.exists() else ():
            path, element = json.loads(line)
            LISTS[path].append(element)
        ThreadingHTTPServer(("", int(sys.argv[2])), Store).serve_forever()
    socketserver.ThreadingTCPServer(("", int(sys.argv[2])), Gateway).serve_forever()
