"""Registers with versions, replicated by PySyncObj.

    python server.py PORT DIRECTORY ENTRIES HOST:RAFT_PORT [PEER:RAFT_PORT...]

Each request and each answer is one line of JSON. `[key]` reads and `[key, value]` writes; both return
`[value, version]`, or a string if they fail. `[]` returns `[leader, term]`. The log is compacted at ENTRIES entries.
"""

import json
import sys
from socketserver import StreamRequestHandler, ThreadingTCPServer

from pysyncobj import SyncObj, SyncObjConf, SyncObjConsumer, SyncObjException, replicated

UNWRITTEN = None, 0


class Registers(SyncObjConsumer):
    def __init__(self):
        super().__init__()
        self.entries = {}

    @replicated
    def execute(self, key, *new):
        """Read the key, or write it if a new value is given. Reads go through the log too, so that none is stale."""
        if new:
            _, version = self.entries.get(key, UNWRITTEN)
            self.entries[key] = new[0], version + 1
        return self.entries.get(key, UNWRITTEN)


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


def serve(port, directory, entries, own_address, *peers):
    """Serve registers until the process is killed."""
    registers = Registers()
    configuration = SyncObjConf(
        journalFile=f"{directory}/journal",
        fullDumpFile=f"{directory}/dump",
        logCompactionMinEntries=int(entries),
        connectionRetryTime=0.3,
    )
    raft = SyncObj(own_address, list(peers), configuration, consumers=[registers])

    def answer(request):
        if not request:
            status = raft.getStatus()
            return status["leader"] and str(status["leader"]), status["raft_term"]
        try:
            return registers.execute(*request, sync=True, timeout=0.9)
        except SyncObjException as error:
            return f"error {error.errorCode}"

    class Handler(StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                self.wfile.write(json.dumps(answer(json.loads(line))).encode() + b"\n")

    Server(("", int(port)), Handler).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
