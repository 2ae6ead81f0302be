"""A register that answers only at the ticks of an absolute timer, or of sleeps that a clock fault stalls."""

from splitbrain import System
from support.toys.quirky_system import Client

SERVER = """
import ctypes, json, os, select, struct, sys, threading, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

libc, ticked, registers, mode = ctypes.CDLL(None), threading.Condition(), {}, sys.argv[2]
if "io-uring" in mode:
    libc.syscall(425, 1, ctypes.create_string_buffer(120))

def tick():
    timer, deadline = libc.timerfd_create(time.CLOCK_REALTIME, 0), time.time_ns()
    while True:
        deadline += 20_000_000
        if "stalls" in mode:
            select.select((), (), (), max(0, deadline - time.time_ns()) / 1e9)  # which no step of the clock shortens
        else:
            libc.timerfd_settime(timer, 1, struct.pack("4q", 0, 0, *divmod(deadline, 10**9)), None)
            os.read(timer, 8)
        with ticked:
            ticked.notify_all()

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        key, *value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with ticked:
            ticked.wait()
            if value:
                registers[key] = value[0]
            body = json.dumps(registers.get(key)).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

threading.Thread(target=tick, daemon=True).start()
ThreadingHTTPServer.request_queue_size = 100
ThreadingHTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
"""


class Ticking(System):
    settings = {"mode": ["correct", "stalls", "io-uring-stalls"]}  # noqa: RUF012 - as in examples

    def files(self, node, nodes):
        return {"server.py": SERVER}

    def command(self, node, nodes):
        return [node.python, "server.py", str(node.port), self.tuning["mode"]]

    def client(self, node, nodes):
        return Client(node, 0.5)
