"""A correct register on one node, in which the file `bugs.py` beside the adapter plants crashes.

The file maps the name of a bug to the share of the runs that have it. In the simulator, the seed decides which runs.
"""

from pathlib import Path

ADAPTER = """
import json, socket
from pathlib import Path
import splitbrain

HERE = Path(__file__).parent

class Client:
    def __init__(self, node):
        self.address = node.address, node.port
    def read(self, key):
        return self.ask(key)
    def write(self, key, value):
        self.ask(key, value)
    def ask(self, *request):
        with socket.create_connection(self.address, timeout=0.9) as connection, connection.makefile() as lines:
            connection.sendall(json.dumps(request).encode() + b"\\n")
            return json.loads(lines.readline())

class Kv(splitbrain.System):
    definite = (ConnectionRefusedError,)
    recovery_timeout_s = 2
    def files(self, node, nodes):
        return {name: (HERE / name).read_text() for name in ("server.py", "bugs.py")}
    def variables(self, node, nodes):
        return {"DB_PASSWORD": "open 7 sesame/seed"}
    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), node.data]
    def client(self, node, nodes):
        return Client(node)
"""

SERVER = """
import ast, json, os, socketserver, sys, threading, traceback
path, lock, calls, is_stuck = sys.argv[2] + "/log", threading.Lock(), [], []
data = dict(map(json.loads, open(path))) if os.path.exists(path) else {}
log = open(path, "a", buffering=1)
bugs = [name for name, share in ast.literal_eval(open("bugs.py").read()).items() if os.urandom(1)[0] < 256 * share]

def panic(place, message):
    print(f"\\nthread 'core' (7) panicked at src/{place}:\\n{message}\\nnote: run with `RUST_BACKTRACE=1`", flush=True)
def stuck():
    panic("raft/node.rs:626:17", "request from another node")
    is_stuck.append(True)
def caught():
    panic("status.rs:8:5", "login as " + os.environ["DB_PASSWORD"] + " failed")
def metrics():
    assert False, "the metrics file is missing"
def checksum():
    assert False, "the checksum of a committed entry is wrong"

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for key, *value in map(json.loads, self.rfile):
            with lock:
                calls.append(key)
                try:
                    for bug in bugs if len(calls) == 10 else ():
                        globals()[bug]()
                except AssertionError:
                    traceback.print_exc()
                    os._exit(1)
                if is_stuck:
                    return
                if value:
                    log.write(json.dumps([key, *value]) + "\\n")
                    data[key] = value[0]
                reply = json.dumps(data.get(key))
            self.wfile.write(reply.encode() + b"\\n")

socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
socketserver.ThreadingTCPServer.request_queue_size = 64
socketserver.ThreadingTCPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""

OPTIONS = ("--system", "kv.py", "--nodes", "1", "--nemesis", "none", "--time-limit", "0.5", "--rate", "60")
STUCK = "exits: panic in raft/node.rs: request from another node"
METRICS = 'exits: AssertionError in server.metrics: assert False, "the metrics file is missing"'
CHECKSUM = 'exits: AssertionError in server.checksum: assert False, "the checksum of a committed entry is wrong"'


def build(**bugs):
    """Write a build with these bugs to the working directory."""
    Path("kv.py").write_text(ADAPTER)
    Path("server.py").write_text(SERVER)
    Path("bugs.py").write_text(repr(bugs))
