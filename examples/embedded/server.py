"""Versioned registers on an embedded storage engine: server.py PORT DIRECTORY ENGINE CHECKPOINTS

A request is one line of JSON: [key] reads, and [key, value] writes. The reply is [value, version].
To test another engine, add a class with `get` and `put`. When `put` returns, the write must be durable.
"""

import importlib
import json
import sys
import threading
from socketserver import StreamRequestHandler, ThreadingTCPServer

PADDING = "x" * 3000
"""Makes each row fill most of a page, so that files grow and writes can be torn."""


class Sqlite:
    module = "sqlite3"
    options = (("check_same_thread", False),)

    def __init__(self, path, is_stressed):
        self.db = importlib.import_module(self.module).connect(path, isolation_level=None, **dict(self.options))
        self.is_stressed, self.writes = is_stressed, 0
        self.run("PRAGMA journal_mode = WAL")
        self.run("PRAGMA synchronous = FULL")
        self.run("CREATE TABLE IF NOT EXISTS r (k TEXT PRIMARY KEY, v TEXT, n INTEGER, p TEXT)")

    def run(self, statement, *arguments):
        return self.db.execute(statement, arguments).fetchall()

    def get(self, key):
        return self.run("SELECT v, n FROM r WHERE k = ?", key)

    def put(self, key, value, version):
        if version == 1:
            self.run("INSERT INTO r VALUES (?, ?, 1, ?)", key, value, PADDING)
        else:
            self.run("UPDATE r SET v = ?, n = ? WHERE k = ?", value, version, key)
        self.writes += 1
        if self.is_stressed and self.writes % 25 == 0:
            self.run("PRAGMA wal_checkpoint(TRUNCATE)")


class Turso(Sqlite):
    module = "turso"
    options = ()


class Kuzu:
    def __init__(self, path, is_stressed):
        kuzu = importlib.import_module("kuzu")
        limits = {"buffer_pool_size": 256 << 20, "max_num_threads": 1, "max_db_size": 1 << 38}
        self.db = kuzu.Connection(
            kuzu.Database(path, **limits, **({"checkpoint_threshold": 4096} if is_stressed else {}))
        )
        self.db.execute("CREATE NODE TABLE IF NOT EXISTS R(k STRING PRIMARY KEY, v STRING, n INT64, p STRING)")

    def get(self, key):
        return self.db.execute("MATCH (r:R {k: $k}) RETURN r.v, r.n", {"k": key}).get_all()

    def put(self, key, value, version):
        row = {"k": key, "v": value, "n": version, "p": PADDING}
        self.db.execute("MERGE (r:R {k: $k}) SET r.v = $v, r.n = $n, r.p = $p", row)


class Handler(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            key, *new = json.loads(line)
            with lock:  # after an exception the connection is closed, and the outcome is indeterminate
                [(value, version)] = store.get(str(key)) or [("null", 0)]
                if new:
                    value, version = json.dumps(new[0]), version + 1
                    store.put(str(key), value, version)
            self.wfile.write(f"[{value}, {version}]\n".encode())


class Server(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    port, directory, engine, checkpoints = sys.argv[1:]
    lock = threading.Lock()
    store = {"sqlite": Sqlite, "turso": Turso, "kuzu": Kuzu}[engine](f"{directory}/db", checkpoints == "frequent")
    Server(("", int(port)), Handler).serve_forever()
