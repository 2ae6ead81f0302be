"""Registers on one node, which keep their data and their other files where and how their attributes say."""

import json
import socket
from pathlib import Path

from splitbrain import System, Versioned

SERVER = """
import json, mmap, os, socketserver, subprocess, sys, tempfile, threading

port, style, path, other = int(sys.argv[1]), *sys.argv[2:]
os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
open("data/pid", "w").write(str(os.getpid()))
SIZE, lock = 1 << 20, threading.Lock()

if style in ("mapped", "preallocated"):
    store = os.open(path, os.O_RDWR | os.O_CREAT)
    os.ftruncate(store, SIZE)
    mapping = mmap.mmap(store, SIZE) if style == "mapped" else None
    content = (mapping[:] if mapping else os.pread(store, SIZE, 0)).rstrip(b"\\0")
else:
    content = open(path, "rb").read() if os.path.exists(path) else b""
    if style == "open":
        store = open(path, "ab", buffering=0)
registers = dict(map(json.loads, content.splitlines()))
requests = open(other, "a+b", buffering=0)

def save(record):
    global content
    if style == "open":
        store.write(record)
        os.fsync(store)
    elif style == "reopened":
        with open(path, "ab") as file:
            file.write(record)
    elif style == "child":
        subprocess.run(["sh", "-c", 'cat >>"$0"', path], input=record)
    elif style == "renamed":
        with open(path + ".new", "wb") as file:
            file.write(content + record)
        os.rename(path + ".new", path)
    elif style == "mapped":
        mapping[len(content) : len(content) + len(record)] = record
    else:
        os.pwrite(store, record, len(content))
    content += record

def write(key, value):
    versioned = [value, registers.get(key, [None, 0])[1] + 1]
    record = json.dumps([key, versioned]).encode() + b"\\n"
    requests.write(record)
    for scratch in ("spool", tempfile.gettempdir() + "/spool"):
        with open(scratch, "wb") as file:
            file.write(record)
        record = open(scratch, "rb").read()
    save(record)
    registers[key] = versioned

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            key, *value = json.loads(line)
            with lock:
                if value:
                    write(key, *value)
                self.wfile.write(json.dumps(registers.get(key, [None, 0])).encode() + b"\\n")

socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.request_queue_size = 100
socketserver.ThreadingTCPServer(("", port), Handler).serve_forever()
"""


class StrayRegister(System):
    style = "open"
    """Or reopened, child, renamed, mapped or preallocated."""
    path = "data/store"
    requests = "data/requests"

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [
            *([] if self.image else [node.python]),
            "server.py",
            str(node.port),
            self.style,
            self.path,
            self.requests,
        ]

    def client(self, node, nodes):
        return Client(node)


def write_adapter(directory, **attributes):
    """Return a copy of this file in which the system has these attributes."""
    settings = "".join(f"StrayRegister.{name} = {value!r}\n" for name, value in attributes.items())
    (adapter := Path(directory, "adapter.py")).write_text(Path(__file__).read_text() + settings)
    return adapter


class Client:
    def __init__(self, node):
        self.address = node.address, node.port

    def call(self, *request):
        with socket.create_connection(self.address, timeout=0.9) as connection, connection.makefile() as replies:
            connection.sendall(json.dumps(request).encode() + b"\n")
            return Versioned(*json.loads(replies.readline()))

    def read(self, key):
        return self.call(key)

    def write(self, key, value):
        return self.call(key, value)
