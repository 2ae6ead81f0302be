"""Who listens on a port."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

from splitbrain.harness.agent.network.ports import Port
from splitbrain.harness.agent.processes.procfs import ProcessState, descendants, read_process_state
from support.processes.waiting import eventually

DEADLINE_S = 10.0


def family() -> list[ProcessState]:
    """Return this process and its children, at which to look first."""
    own = read_process_state(os.getpid())
    assert own is not None
    return [own, *descendants(own.pid)]


@pytest.fixture(params=[(socket.AF_INET, "127.0.0.1"), (socket.AF_INET, ""), (socket.AF_INET6, "::")], ids=str)
def listening(request: pytest.FixtureRequest) -> Iterator[socket.socket]:
    family, address = request.param
    with socket.create_server((address, 0), family=family) as server:
        yield server


def test_the_process_that_listens_is_found(listening: socket.socket) -> None:
    port = listening.getsockname()[1]
    (found,) = Port(port, "127.0.0.1", family).listeners()
    assert found.pid == os.getpid()
    assert not found.is_stopped
    assert found.age_ms is not None
    assert found.age_ms > 0
    assert str(found).endswith(f"(process {os.getpid()})")


def test_others_who_have_the_port_at_another_address_do_not_count() -> None:
    with socket.create_server(("127.0.0.2", 0)) as server:
        port = server.getsockname()[1]
        assert Port(port, "127.0.0.1", family).listeners() == ()
        assert len(Port(port, "127.0.0.2", family).listeners()) == 1
        assert len(Port(port, candidates=family).listeners()) == 1
        assert (Port(port, "127.0.0.1").is_open(), Port(port, "127.0.0.2").is_open()) == (False, True)


def test_connections_and_closed_sockets_do_not_count() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = Port(server.getsockname()[1], candidates=family)
        connected = socket.create_connection(server.getsockname())
        accepted, _ = server.accept()
        assert len(port.listeners()) == 1
    with connected, accepted:
        assert port.listeners() == ()


def test_every_process_that_shares_the_socket_is_found_with_its_present_state() -> None:
    """As with servers that fork their workers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = Port(server.getsockname()[1], candidates=family)
        assert len(port.listeners()) == 1
        command = [sys.executable, "-c", "import time; time.sleep(600)"]
        with subprocess.Popen(command, pass_fds=[server.fileno()]) as worker:
            server.close()
            try:
                port = Port(port._number, candidates=family)
                eventually("it has started", lambda: [one.pid for one in port.listeners()] == [worker.pid], DEADLINE_S)
                worker.send_signal(signal.SIGSTOP)
                eventually("it is stopped", lambda: port.listeners()[0].is_stopped, DEADLINE_S)
            finally:
                worker.kill()
        assert port.listeners() == ()
