"""`splitbrain serve`: a local web server for browsing the store."""

from __future__ import annotations

import socket
import sys
import webbrowser
from pathlib import Path
from typing import Annotated

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag, StoreFlag
from splitbrain.harness.errors import UsageError

_ADDRESS = "127.0.0.1"
_SHUTDOWN_TIMEOUT_S = 2
"""How long requests in progress may take to finish at shutdown."""


def serve_command(
    store: StoreFlag = Path("store"),
    port: Annotated[
        int, Flag(min=0, max=65535, metavar="PORT", help="The port on 127.0.0.1. With 0, the server picks a free port.")
    ] = 8080,
    open_page: Annotated[bool, Flag("--open", help="Open the web interface in a browser.")] = False,
) -> None:
    """Serve a web interface to the stored runs and campaigns, including runs in progress. Press Ctrl-C to stop it.

        splitbrain serve --open

    The command needs the extra splitbrain[report]. The server listens only on 127.0.0.1, never writes to the store, and
    reads nothing outside the store, so it is safe to browse a store from an untrusted source.
    """
    if not store.is_dir():
        raise UsageError(f"--store {store}: no such directory")
    import uvicorn

    from splitbrain.harness.report.web.app import Server
    from splitbrain.harness.report.web.cache import StoreIndex

    terminal = Terminal()
    with _listen(port) as listener, StoreIndex(store, terminal.say) as index:
        address = f"http://{_ADDRESS}:{listener.getsockname()[1]}/"
        terminal.lines([f"{store} is at {address}"])
        sys.stdout.flush()
        if open_page:
            webbrowser.open(address)
        settings = uvicorn.Config(
            Server(index).application(), log_level="warning", access_log=False, server_header=False,
            lifespan="off", timeout_graceful_shutdown=_SHUTDOWN_TIMEOUT_S,
        )  # fmt: skip
        uvicorn.Server(settings).run(sockets=[listener])


def _listen(port: int) -> socket.socket:
    """Return a socket that listens. Raises `UsageError` if the port is taken."""
    try:
        return socket.create_server((_ADDRESS, port))
    except OSError as error:
        raise UsageError(f"--port {port}: {error.strerror}; choose another, or 0 for any free port") from None
