"""Exercise what Python servers expect of the kernel, and record what happens.

    python kernel_behaviours OUTPUT.json [NAME...]

Each behaviour is a function that returns what it observed. The results of a real process are the reference for those of
a simulated node, so they must be the same on every run, however loaded the machine is. They contain no ports,
descriptors or times, and only lower bounds on durations.

The modules need only the standard library, and import each other by their plain names, so that they also run when they
are copied to a node's directory. Sockets talk only to each other, on the loopback interface. Files are made in the
current directory, and removed.
"""

import json
import sys
from importlib import import_module
from pathlib import Path

from observe import BEHAVIOURS, cleanup, outcome

TOPICS = ("tcp", "udp", "polling", "threads", "event_loops", "servers", "process", "files")


def run(name):
    with cleanup:
        return outcome(BEHAVIOURS[name])


def main(output, *names):
    for topic in TOPICS:
        import_module(topic)
    if unknown := [name for name in names if name not in BEHAVIOURS]:
        sys.exit(f"no such behaviour: {', '.join(unknown)}")
    results = {name: run(name) for name in names or BEHAVIOURS}
    # JSON has no bytes.
    Path(output).write_text(json.dumps(results, indent=1, default=lambda data: data.decode("latin-1")) + "\n")


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: python kernel_behaviours OUTPUT.json [NAME...]")
    main(*sys.argv[1:])
