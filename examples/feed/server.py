"""A store with revisions. One primary keeps the log on disk. Other nodes copy it for watchers, and forward the rest."""

import json
import os
import socket
import socketserver
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path

PORT, DATA, BUG, PRIMARY = int(sys.argv[1]), Path(sys.argv[2]), sys.argv[3], sys.argv[4:]
KEPT = 150  # streams that are further behind expire
log, directories, lock = [], {}, threading.RLock()  # revision n is log[n - 1], a key with its changes


def strikes(bug, revision):
    return bug == BUG and revision % 7 == 0


def apply(key, changes):
    log.append([key, changes])
    directories.setdefault(key, {}).update({name: (value, len(log)) for name, value in changes})


def write(key, changes):
    try:
        with (DATA / "log").open("a") as file:
            print(json.dumps([key, changes]), file=file, flush=True)
            os.fsync(file.fileno())
    except OSError:
        os._exit(1)
    apply(key, changes)
    return len(log) - 5 * strikes("revision-goes-back", len(log))


def scan(key):
    revision, state = len(log), directories.get(key, {})
    if strikes("stale-scan", revision) or strikes("torn-scan", revision):
        old = [(number, changes) for number, (other, changes) in enumerate(log[:-4], 1) if other == key]
        state = {name: (value, number) for number, changes in old for name, value in changes}
        revision = len(log[:-4]) if BUG == "stale-scan" else revision
    return {"revision": revision, "items": [[name, *item] for name, item in state.items() if item[0] is not None]}


def watch(key, after):
    """Yield the reply to each poll of one stream."""
    polls = 0
    while after >= len(log) - KEPT or (BUG == "stalled-stream" and polls > 5):
        polls += 1
        if after >= len(log) or (BUG == "stalled-stream" and polls > 5):
            yield {"events": []}
            continue
        new, after = [*enumerate(log[after:], after + 1)], len(log)
        events = [[number, *change] for number, (other, changes) in new if other == key for change in changes]
        if strikes("early-progress", after):
            yield {"events": [], "through": after}
        if BUG == "split-revision" and events:
            yield {"events": [events.pop(0)]}
        damaged = {
            "lost-event": [event for event in events if event[2] is None],
            "lost-delete-event": [event for event in events if event[2] is not None],
            "repeated-event": events + events,
            "reordered-event": events[::-1],
            "invented-event": [*events, [after, "z", "invented"]],
        }
        yield {"events": damaged.get(BUG, events) if strikes(BUG, after) else events, "through": after}
    yield {"events": [], "expired": len(log) - KEPT}


def ask_primary(*request):
    with socket.create_connection((PRIMARY[0], int(PRIMARY[1])), 0.5) as connection, connection.makefile() as replies:
        connection.sendall(json.dumps(request).encode() + b"\n")
        return json.loads(replies.readline())


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        self.streams = {}
        with suppress(OSError, ValueError):
            for request in map(json.loads, self.rfile):
                reply = ask_primary(*request) if PRIMARY and request[0] != "watch" else self.serve(*request)
                self.wfile.write(json.dumps(reply).encode() + b"\n")

    def serve(self, f, *arguments):
        with lock:
            if f != "watch":
                return {"write": write, "scan": scan, "copy": lambda length: log[length:]}[f](*arguments)
            key, slot, after = arguments
            if after is not None:
                self.streams[slot] = watch(key, after)
            return next(self.streams[slot])


def follow():
    while True:
        with suppress(OSError, ValueError):
            entries = ask_primary("copy", len(log))
            with lock:
                log.extend(entries)
        time.sleep(0.05)


def recover():
    """Load the log up to a torn record, and write it again: after a failed sync, it may be only in the cache."""
    DATA.mkdir(exist_ok=True)
    with suppress(FileNotFoundError, ValueError):
        for line in (DATA / "log").read_bytes().splitlines():
            apply(*json.loads(line))
    with (DATA / "new").open("w") as file:
        file.writelines(json.dumps(entry) + "\n" for entry in log)
        file.flush()
        os.fsync(file.fileno())
    (DATA / "new").replace(DATA / "log")
    for directory in (DATA, DATA.parent):
        os.fsync(os.open(directory, os.O_RDONLY))


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


if PRIMARY:
    threading.Thread(target=follow, daemon=True).start()
else:
    recover()
Server(("0.0.0.0", PORT), Handler).serve_forever()
