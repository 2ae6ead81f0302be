"""Registers at n1, to which the other nodes forward. n1 also knows who leads, and whose compaction is unfinished."""

import contextlib
import json
import socket
import socketserver
import sys
import time

name, port, primary, rule = sys.argv[1:]
registers, unfinished, cluster = {}, {}, {"leader": "n2"}
BUSY_S = 3


def refuse_compaction(node):
    if rule == "leader" and node != cluster["leader"]:
        return "not the leader"
    if rule == "local" and node in unfinished:
        return "compaction.tmp exists"
    if rule in ("global", "deaf") and unfinished:
        return "compaction.tmp exists"
    if rule == "busy" and any(time.monotonic() < began + BUSY_S for began in unfinished.values()):
        return "still compacting"
    if rule == "skip" and unfinished:
        return "skip"
    return None


def serve(node, f, key=None, value=None):
    if name != "n1":
        with socket.create_connection((primary, int(port)), 0.5) as link:
            link.sendall(json.dumps([node, f, key, value]).encode() + b"\n")
            return json.loads(link.makefile().readline())
    if f == "begin" and (error := refuse_compaction(node)):
        return {"error": error}
    if f == "write" and rule == "deaf" and unfinished:
        return {"error": "read-only"}
    if f == "begin":
        unfinished[node] = time.monotonic()
    elif f == "end":
        del unfinished[node]
    elif f == "write":
        registers[key] = value
    elif f == "start" and node in unfinished:
        cluster["leader"] = "n3"
    return {"value": cluster["leader"] if f == "leader" else registers.get(key)}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError, ValueError):
            for line in self.rfile:
                self.wfile.write(json.dumps(serve(*json.loads(line))).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64


with contextlib.suppress(OSError):
    serve(name, "start")
Server(("", int(port)), Handler).serve_forever()
