"""The daemon of the link layer.

    python3 -m splitbrain.harness.agent.link_layer CONTROL_SOCKET QUEUE_NUMBER HELPERS

HELPERS is a JSON object with the name of the helper at each address. The daemon's verbs are `points.VERBS`,
`find_port`, `problems` and `stop`. The agent installs the rules that lead connections to it.
"""

from __future__ import annotations

import asyncio
import json
import resource
import socket
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .. import layer_rpc
from .connection import Connection
from .points import VERBS, RequestPoints
from .redirection import Redirection


async def serve(control: Path, queue_number: int, helpers: Mapping[str, str]) -> None:
    """Carry connections, and answer on the control socket until the verb `stop`."""
    loop = asyncio.get_running_loop()
    points = RequestPoints()
    stopped = asyncio.Event()
    problems: list[str] = []

    def note_problem(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """The node may have lost a connection that no fault explains, so the run must not blame it for anything."""
        loop.default_exception_handler(context)
        if not problems:
            problems.append(f"the proxy of the link layer failed: {context.get('exception') or context['message']!r}")

    async def carry(node: socket.socket, helper: socket.socket, address: str) -> None:
        await Connection(node, helper, helpers[address], points).run()

    loop.set_exception_handler(note_problem)
    redirection = Redirection(queue_number, carry)
    verbs = {verb: getattr(points, verb) for verb in VERBS}
    verbs |= {"find_port": lambda: redirection.port, "problems": lambda: problems, "stop": stopped.set}
    with layer_rpc.listen(control) as server:
        loop.add_reader(server, layer_rpc.answer, server, verbs)
        await stopped.wait()


def main(control: str, queue_number: str, helpers: str) -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # each connection of the node takes two
    asyncio.run(serve(Path(control), int(queue_number), json.loads(helpers)))


if __name__ == "__main__":
    main(*sys.argv[1:])
