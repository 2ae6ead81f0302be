"""A client process whose registers are files in the directory ARGV[1]. With ARGV[2], it misbehaves now and then."""

import json
import os
import random
import signal
import subprocess
import sys

directory, habit = sys.argv[1], "".join(sys.argv[2:])


def say(**message):
    print(json.dumps(message), flush=True)


def perform(f, arguments):
    if f == "status":
        return {"leads": os.environ["SPLITBRAIN_NODE"] == "n2", "leader": "n2"}
    path = f"{directory}/key-{arguments[0]}"
    if f == "read":
        return int(os.readlink(path)) if os.path.islink(path) else None
    os.symlink(str(arguments[1]), temporary := f"{path}.{os.getpid()}")
    return os.replace(temporary, path)


say(type="ready", operations=["read", "write", *["status"] * (habit == "status")])
for line in sys.stdin:
    request = json.loads(line)
    reply = {"id": request["id"], "type": "ok", "value": perform(request["f"], request["args"])}
    match habit if random.random() < 0.05 else None:
        case "hang":
            subprocess.Popen([sys.executable, "-S", "-c", "import signal; signal.pause()", directory])
            signal.pause()
        case "exit":
            sys.exit(3)
        case "chatter":
            print('starting\n[1, 2]\n{"level": "info"}\n{"id": ')
        case "twice":
            say(**reply)
        case "malformed":
            reply["type"] = "failed"
        case "retract":
            say(id=request["id"], type="fail")
    say(**reply)
