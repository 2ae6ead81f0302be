"""A stand-in for the program `docker`, which has every image, and runs nothing.

It appends its arguments to $DOCKER_LOG. $DOCKER_DEFECT says what is wrong with it, and $DOCKER_STATE says how a
container ends.
"""

import json
import os
import sys
from pathlib import Path

arguments = sys.argv[1:]
defect = os.environ.get("DOCKER_DEFECT")
log = Path(os.environ["DOCKER_LOG"])
with log.open("a") as file:
    print(json.dumps(arguments), file=file)
calls = [json.loads(line) for line in log.read_text().splitlines()]
created = next((call for call in reversed(calls) if call[0] == "create"), [])
is_probe = "python" in created

match arguments[0]:
    case "version" if defect == "forbidden":
        sys.exit("permission denied while trying to connect to the Docker daemon socket")
    case "info":
        print(json.dumps({"SecurityOptions": ["name=rootless"] if defect == "rootless" else []}))
    case "image":
        print("sha256:1")
    case "start" if defect == "no fuse" and "/dev/fuse" in created:
        sys.exit('error gathering device information while adding custom device "/dev/fuse": no such file or directory')
    case "start" if defect == "no namespaces":
        sys.exit("unshare: unshare failed: Operation not permitted")
    case "start" if defect == "remote":
        print(0)
    case "start" if not is_probe:
        sys.exit(1)
    case "container":
        state = {"Status": "exited", "Running": False, "Error": "", "OOMKilled": False, "ExitCode": 0}
        print(json.dumps(state | json.loads(os.environ.get("DOCKER_STATE", "{}"))))
