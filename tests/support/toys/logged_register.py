"""Registers in a log with checksums on the first node, which know nothing of our faults. The other nodes are idle."""

import json
import socket

from splitbrain import System, Versioned

SERVER = """
import ctypes, json, os, signal, socketserver, sys, threading, time, zlib

port, mode = int(sys.argv[1]), sys.argv[2]
path = "log" if mode == "elsewhere" else "data/log"
log = os.open(path, os.O_RDWR | os.O_CREAT | os.O_APPEND)
EMPTY = [None, 0]
lock, registers, is_read_only = threading.Lock(), {}, False

def is_intact(record):
    checksum, _, text = record.partition(b" ")
    return checksum == b"%d" % zlib.crc32(text)

*records, torn = open(path, "rb").read().split(b"\\n")
if torn and is_intact(torn[:-1]) and (torn[-1] ^ ord("\\n")).bit_count() == 1:
    records.append(torn)  # no torn write, but a flipped bit in the last newline
for record in records:
    if not is_intact(record):
        print("panic: the log is corrupted", flush=True)
        if mode == "marks-corruption":
            open("data/corrupted", "w").write("for good")
        os.abort()
    registers.update([json.loads(record.partition(b" ")[2])])
if os.path.exists("data/corrupted"):
    os.abort()
if torn:
    os.ftruncate(log, os.fstat(log).st_size - len(torn))

def write(key, value):
    global is_read_only
    if is_read_only:
        raise OSError("read-only")
    versioned = [value, registers.get(key, EMPTY)[1] + 1]  # so that no later write hides the loss of this one
    text = json.dumps([key, versioned]).encode()
    try:
        os.write(log, b"%d %s\\n" % (zlib.crc32(text), text))
        if mode == "sync-call":
            os.sync()
        elif mode == "retries":
            while ctypes.CDLL(None).fsync(log):
                time.sleep(0.01)
        elif mode not in ("no-sync", "kills-layer"):
            os.fsync(log)
    except OSError as error:
        is_read_only = True
        if mode != "read-only":
            print("panic:", error, flush=True)
            os.abort()
        raise
    registers[key] = versioned
    if mode == "interrupted" and os.fstat(log).st_size > 100:
        print("exec: Interrupted system call", flush=True)
        os.abort()
    if mode == "kills-layer" and os.fstat(log).st_size > 1000:
        os.kill(int(open(".layers/disk_layer.pid").read().split()[0]), signal.SIGKILL)
        registers.clear()

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            key, *value = json.loads(line)
            with lock:
                if value:
                    write(key, *value)
                self.wfile.write(json.dumps([registers.get(key, EMPTY), time.time()]).encode() + b"\\n")

socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.request_queue_size = 100
socketserver.ThreadingTCPServer(("", port), Handler).serve_forever()
"""

MODES = (
    "fsync",
    "no-sync",
    "sync-call",
    "elsewhere",
    "read-only",
    "marks-corruption",
    "kills-layer",
    "interrupted",
    "retries",
)


class LoggedRegister(System):
    settings = {"mode": MODES}  # noqa: RUF012 - as in examples
    fatal_log_patterns = ("^panic:",)

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [node.python, "-I", "-S", "server.py", str(node.port), self.tuning["mode"]]

    def client(self, node, nodes):
        return Client(nodes[0])


class Client:
    def __init__(self, node):
        self.connection = socket.create_connection((node.address, node.port), timeout=0.9)
        self.replies = self.connection.makefile()

    def call(self, *request):
        self.connection.sendall(json.dumps(request).encode() + b"\n")
        return Versioned(*json.loads(self.replies.readline())[0])

    def read(self, key):
        return self.call(key)

    def write(self, key, value):
        return self.call(key, value)

    def close(self):
        self.replies.close()
        self.connection.close()
