"""Run reproduce.sh in its copy, protect the reader's machine from it, and stop all that it has started.

`supervisor.py COMMAND...` runs a command that has a private network, or whose nodes are containers.
`supervisor.py --shared-network COMMAND...` runs a command that has to share the network with the reader.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from . import processes
from .clients import STATE
from .confinement import FIRST_MARK, Confinement, PortTakenError
from .loopback import AddressMap, choose_block
from .seccomp import Interceptor
from .sockets import Listener, find_owners, list_listeners

_PERMISSION = "EXPOSE_PORTS"
_PRIVATE_NETWORK = "allow user namespaces or run this as root, with iproute2 installed"
_EXPOSURE = f"set {_PERMISSION}=1 to let the servers listen where other machines can reach them"
_POLL_S = 0.05
_STOP_TIMEOUT_S = 300


class RefusalError(Exception):
    """An error for a script that must not continue. The message says why, and what the reader can do."""


class Network:
    """The network of a script that needs no protection from this process. Methods raise `RefusalError`."""

    def start(self, command: Sequence[str]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(command, start_new_session=True)

    def serve(self, duration_s: float) -> None:
        """Attend to the command's processes for a while."""
        time.sleep(duration_s)


class LoopbackNetwork(Network):
    """The reader's network, in which the nodes get only loopback addresses. `advice` says how to avoid it."""

    def __init__(self, nodes: Sequence[Mapping[str, Any]], advice: str, may_expose: bool) -> None:
        self._advice = advice
        self._may_expose = may_expose
        try:
            self._interceptor = Interceptor()
        except OSError as error:
            raise self._refuse(f"seccomp is not available ({error})") from error

        listeners = list_listeners()
        block = choose_block([listener.address for listener in listeners])
        self._confinement = Confinement(AddressMap(block, [IPv4Address(node["address"]) for node in nodes]))
        self._confinement.foreign = listeners
        for mark, node in enumerate(nodes, FIRST_MARK):
            (STATE / f"{node['name']}.mark").write_text(str(mark))
        _announce(f"loopback addresses in {block}")

    def start(self, command: Sequence[str]) -> subprocess.Popen[bytes]:
        return self._interceptor.start(partial(super().start, command))

    def serve(self, duration_s: float) -> None:
        deadline_s = time.monotonic() + duration_s
        while (remaining_s := deadline_s - time.monotonic()) > 0:
            self._answer_call(remaining_s)
        self._inspect_listeners()

    def _answer_call(self, timeout_s: float) -> None:
        call = self._interceptor.receive(timeout_s)
        if call is None:
            return
        try:
            error = self._confinement.decide(call)
            if self._confinement.has_peer_traffic:
                (STATE / "redirected").touch()
            call.finish(error)
        except PortTakenError as taken:
            raise _refuse_port(taken.listener) from taken
        except OSError as problem:
            if call.is_waiting():
                raise self._refuse(f"a call of `{call.name}` could not be redirected ({problem})") from problem

    def _inspect_listeners(self) -> None:
        """Catch a socket that has got its address in a way that seccomp does not see, such as through io_uring."""
        listeners = [listener for listener in list_listeners() if not listener.address.is_loopback]
        is_new = not set(listeners).issubset(self._confinement.foreign)
        owners = find_owners() if is_new else {}
        self._confinement.foreign = [listener for listener in listeners if listener.inode not in owners]
        for listener in listeners:
            if listener.inode in owners and not self._may_expose:
                problem = f"{owners[listener.inode].name} listened on {listener}, and was stopped"
                raise RefusalError(f"{problem}; {_PRIVATE_NETWORK}, or {_EXPOSURE}")

    def _refuse(self, cause: str) -> RefusalError:
        return RefusalError(f"the servers cannot be kept on loopback, since {cause}; {self._advice}")


def _refuse_port(listener: Listener) -> RefusalError:
    return RefusalError(f"another program listens on {listener}; stop it, or {_PRIVATE_NETWORK}")


def _announce(network: str) -> None:
    print(f"Network: {network}, since no private network could be created", flush=True)


def _share_network() -> Network:
    """Return the safest network that the reader has left to a script without namespaces."""
    nodes = json.loads(Path("failure.json").read_text(encoding="utf-8"))["nodes"]
    may_expose = os.environ.get(_PERMISSION) == "1"
    if not all(IPv4Address(node["address"]).is_loopback for node in nodes):
        # Unless they are redirected, the old addresses lead to other machines.
        return LoopbackNetwork(nodes, _PRIVATE_NETWORK, may_expose)
    if not may_expose:
        return LoopbackNetwork(nodes, f"{_PRIVATE_NETWORK}, or {_EXPOSURE}", may_expose)

    ports = {port for node in nodes for port in (node["port"], node["peer_port"])}
    for listener in list_listeners():
        if listener.port in ports:
            raise _refuse_port(listener)
    _announce(f"all of this machine's interfaces, as {_PERMISSION}=1 allows")
    return Network()


def _supervise(network: Network, command: Sequence[str], is_interrupted: Callable[[], bool]) -> None:
    """Run the command until it ends or is interrupted, and then stop all that it has started. Raises `RefusalError`."""
    earlier_memory = processes.list_shared_memory()
    script = network.start(command)
    has_ended = False
    try:
        while not has_ended and not is_interrupted():
            network.serve(_POLL_S)
            has_ended = _has_ended(script.pid)
    finally:
        processes.release_shared_memory(earlier_memory)
        _stop_all(script)


def _has_ended(script: int) -> bool:
    """Collect the other children that have ended. The script stays, so that no other process group gets its ID."""
    while ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
        if ended.si_pid == script:
            return True
        os.waitpid(ended.si_pid, 0)
    return False


def _stop_all(script: subprocess.Popen[bytes]) -> None:
    os.killpg(script.pid, signal.SIGKILL)
    script.wait(_STOP_TIMEOUT_S)
    # The engine would carry out an interrupted command of `finish` anyway, perhaps after the clean-up.
    subprocess.run(["flock", "--wait", str(_STOP_TIMEOUT_S), STATE, "true"], check=False)
    for process in processes.kill_descendants():
        print(f"{process.name} (process {process.pid}) could not be stopped.", file=sys.stderr)


def _watch_for_interruption() -> Callable[[], bool]:
    """Return a function that says whether a signal has come, or the reader's shell has been killed."""
    shell = os.getppid()
    signals: list[int] = []
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda received, _: signals.append(received))
    return lambda: bool(signals) or os.getppid() != shell


def main(arguments: Sequence[str]) -> None:
    is_interrupted = _watch_for_interruption()
    is_shared = arguments[0] == "--shared-network"
    command = arguments[1:] if is_shared else arguments
    try:
        processes.adopt_orphans()
        _supervise(_share_network() if is_shared else Network(), command, is_interrupted)
    except (RefusalError, OSError) as error:
        (STATE / "verdict").unlink(missing_ok=True)
        print(f"Inconclusive: {error}")


if __name__ == "__main__":
    main(sys.argv[1:])
