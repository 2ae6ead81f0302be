"""Run a bug report's script as a reader who is not root and has no namespaces, and print what could be seen as JSON.

The arguments are SCRIPT [ADDRESS:PORT...]; the reader has a server at each. Run this in namespaces of its own.
"""

import json
import select
import socket
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path


def list_endpoints():
    rows = subprocess.run(["ss", "-lntuH"], capture_output=True, text=True, check=True).stdout.splitlines()
    return {row.split()[4] for row in rows}


def main(script, *endpoints):
    servers = [socket.create_server((host, int(port))) for host, port in (each.split(":") for each in endpoints)]
    listeners = set()
    with (
        tempfile.TemporaryFile("w+") as output,
        subprocess.Popen(["sh", script], stdout=output, stderr=output) as shell,
    ):
        while shell.returncode is None:
            listeners |= list_endpoints()
            with suppress(subprocess.TimeoutExpired):
                shell.wait(0.05)
        output.seek(0)
        text = output.read()
    seen = {
        "status": shell.returncode,
        "output": text,
        "listeners": sorted(listeners - set(endpoints)),
        "remaining": sorted(list_endpoints() - set(endpoints)),
        "shared_memory": Path("/proc/sysvipc/shm").read_text().splitlines()[1:],
        "was_reader_asked": bool(select.select(servers, [], [], 0)[0]),
    }
    print(json.dumps(seen))


if __name__ == "__main__":
    main(*sys.argv[1:])
