"""How splitbrain tests the queue of server.py. Jobs are delivered again after a crash if deliveries are not logged:

splitbrain run --system examples/job_queue/job_queue.py --env local --nodes 1 --nemesis kill --tuning log=jobs
"""

import json
from http.client import HTTPConnection
from pathlib import Path

from splitbrain import System


class JobQueue(System):
    about = "a queue of jobs over HTTP on a single node"
    workloads = ["total-queue", "queue"]
    settings = {"log": ["everything", "jobs"]}
    exclude_faults = ["disk"]  # the server cannot read a log whose last line is torn
    definite = (ConnectionRefusedError,)  # a client connects before it sends anything

    def files(self, node, nodes):
        return {"server.py": Path(__file__).with_name("server.py").read_text()}

    def command(self, node, nodes):
        forgetful = ["--forget-deliveries"] if self.tuning["log"] == "jobs" else []
        return [node.python, "server.py", str(node.port), f"{node.data}/log", *forgetful]

    def client(self, node, nodes):
        return JobClient(f"{node.address}:{node.port}")


class JobClient:
    def __init__(self, address):
        self.address = address

    def enqueue(self, queue, job):
        self.ask("POST", queue, job)

    def dequeue(self, queue):
        return self.ask("DELETE", queue)

    def ask(self, method, queue, job=None):
        connection = HTTPConnection(self.address, timeout=1)
        connection.request(method, f"/{queue}", json.dumps(job))
        return json.load(connection.getresponse())
