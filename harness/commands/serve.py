"""`splitbrain serve`: the store in a browser."""

from __future__ import annotations

import socket
import sys
import webbrowser
from pathlib import Path
from typing import Annotated

from splitbrain.harness.commands.console.arguments import Flag
from splitbrain.harness.commands.console.terminal import Terminal
from splitbrain.harness.errors import UsageError

_ADDRESS = "127.0.0.1"
_PATIENCE_S = 2
"""How long a request may take that was under way at the end."""


def serve_command(
    store: Annotated[Path, Flag(help="The directory of all runs.")] = Path("store"),
    port: Annotated[int, Flag(min=0, max=65535, help="The port on 127.0.0.1; 0 takes any that is free.")] = 8080,
    open_page: Annotated[bool, Flag("--open", help="Open the list in a browser.")] = False,
) -> None:
    """Show runs and campaigns in a browser, also while they are under way. Only this machine can connect.

    It reads the store and never writes to it. Ctrl-C ends it.
    """
    if not store.is_dir():
        raise UsageError(f"--store {store}: no such directory")
    import uvicorn

    from splitbrain.harness.report.web.app import Server
    from splitbrain.harness.report.web.index import StoreIndex

    terminal = Terminal()
    with _listening(port) as listener, StoreIndex(store, terminal.say) as index:
        address = f"http://{_ADDRESS}:{listener.getsockname()[1]}/"
        terminal.lines([f"{store} is at {address}"])
        sys.stdout.flush()
        if open_page:
            webbrowser.open(address)
        settings = uvicorn.Config(
            Server(index).application(), log_level="warning", access_log=False, server_header=False,
            lifespan="off", timeout_graceful_shutdown=_PATIENCE_S,
        )  # fmt: skip
        uvicorn.Server(settings).run(sockets=[listener])


def _listening(port: int) -> socket.socket:
    """Return a socket that listens. Raises `UsageError` if the port is taken."""
    try:
        return socket.create_server((_ADDRESS, port))
    except OSError as error:
        raise UsageError(f"--port {port}: {error.strerror}; choose another, or 0 for any that is free") from None
