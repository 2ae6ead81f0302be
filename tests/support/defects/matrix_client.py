"""The matrix's client of registers, as a process. Given a file, it bypasses the nodes and keeps the registers there."""

import json
import os
import sys
from contextlib import closing

from ailing_server import Connection, RefusedError
from matrix_store import FileStore


def say(**message):
    print(json.dumps(message), flush=True)


def perform(method, arguments):
    if elsewhere:
        result, _ = elsewhere.execute(method, arguments)
        return result
    with closing(Connection(os.environ["SPLITBRAIN_ADDRESS"], int(os.environ["SPLITBRAIN_PORT"]))) as node:
        return node.call(method, *arguments)


elsewhere = FileStore(sys.argv[1], has_registers=True) if sys.argv[1:] else None
say(type="ready", operations=["read", "write", "erase"])
for request in map(json.loads, sys.stdin):
    try:
        say(id=request["id"], type="ok", value=perform(request["f"], request["args"]))
    except RefusedError as error:
        say(id=request["id"], type="fail", error=str(error))
    except OSError as error:
        say(id=request["id"], type="info", error=str(error))
