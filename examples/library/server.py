"""Serve the functions of a module, so that a library without a server of its own can be a node.

    server.py MODULE PORT

Each call is a line of JSON, `["add", 1, 2]`, and so is its reply, `["ok", null]`. The module's `start` is called first,
and again until it succeeds. Its optional `DEFINITE` lists the exceptions that prove that a call has had no effect.
"""

import importlib
import json
import socketserver
import sys
import threading
import time

module = importlib.import_module(sys.argv[1])


def describe(error):
    return f"{type(error).__name__}: {' '.join(str(error).split())[:300]}"


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for name, *arguments in map(json.loads, self.rfile):
            try:
                reply = ["ok", getattr(module, name)(*arguments)]
            except BaseException as error:  # noqa: BLE001 - a panic in a library's Rust code is no Exception
                reply = ["fail" if isinstance(error, getattr(module, "DEFINITE", ())) else "info", describe(error)]
                print(name, arguments, *reply, flush=True)
            self.wfile.write(json.dumps(reply).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 64


def start():
    """Another node may have to create the tables first, or a fault may have taken the helper away."""
    while True:
        try:
            return module.start()
        except Exception as error:  # noqa: BLE001
            print("start", describe(error), flush=True)
            time.sleep(0.3)


start()
threading.Thread(target=Server(("", int(sys.argv[2])), Handler).serve_forever).start()
threading.Event().wait()  # once the main thread ends, a library's pools of threads refuse work
