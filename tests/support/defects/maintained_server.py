"""Sets in a log, which is rewritten on request, at SIGTERM, and in the first start of the second version.

The arguments are the port, the occasion on which the rewrite is not atomic, and the version. With the occasion
`forget`, a compaction loses all data even without a crash.
"""

import json
import os
import signal
import sys
import threading
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

PORT, BUG, VERSION = sys.argv[1:]
LOG = Path("data/log")
MIGRATED = Path("data/migrated")
lock = threading.Lock()


def rewrite(occasion):
    with lock:
        draft = LOG.with_name(occasion)
        draft.write_text(LOG.read_text())
        if occasion == BUG:
            LOG.unlink()
        draft.rename(LOG)


def serve(method, key=None, element=None):
    if method in ("compact", "backup"):
        rewrite(method)
    if method == "schedule":
        threading.Timer(0.3, rewrite, [method]).start()
    with lock:
        if method == "compact" and BUG == "forget":
            entries.clear()
        if method == "add":
            with LOG.open("a") as log:
                log.write(json.dumps([key, element]) + "\n")
            entries.append([key, element])
        return [stored for owner, stored in entries if owner == key]


def shut_down(*_):
    rewrite("shutdown")
    os._exit(0)


class Handler(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(json.dumps({"result": serve(*json.loads(line))}).encode() + b"\n")


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 64


LOG.touch()
if VERSION == "2" and not MIGRATED.exists():
    rewrite("upgrade")
    MIGRATED.touch()
entries = [json.loads(line) for line in LOG.read_text().splitlines()]
signal.signal(signal.SIGTERM, shut_down)
Server(("", int(PORT)), Handler).serve_forever()
