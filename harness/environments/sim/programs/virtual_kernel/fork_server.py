"""The fork server: installs the virtual kernel, imports modules once, and then forks for each start of a program.

It takes requests from the harness on its standard input. Its standard output is a second socket, from which each new
process takes its descriptors.
"""

from __future__ import annotations

import _socket
import faulthandler
import gc
import os
import struct
import sys
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import Any, Final, NoReturn

from . import channel as channel
from . import (
    clocks,
    confinement,
    descriptors,
    endpoints,
    environ,
    files,
    hosts,
    polling,
    preload,
    processes,
    program,
    protocol,
    scheduler,
    signals,
    sockets,
    threads,
    vdso,
)

_COMMON_MODULES: Final = ("encodings.idna", "multiprocessing", "pkgutil", "random", "runpy", "tempfile", "traceback")
_MAX_PASSED_DESCRIPTORS: Final = 200
_DESCRIPTOR_SOCKET: Final = 295

_RealSocket = _socket.socket
_create_real_pair = _socket.socketpair
_real = dict(vars(os))


def serve() -> NoReturn:
    """Set up the process, import what the harness asks for, and then fork on request."""
    for old, new in ((0, protocol.CHANNEL_FD), (1, _DESCRIPTOR_SOCKET)):
        os.dup2(old, new)
        null = os.open(os.devnull, os.O_RDWR)
        os.dup2(null, old)
        os.close(null)
    descriptor_socket = _RealSocket(fileno=_DESCRIPTOR_SOCKET)
    filter_program, vdso_offsets, greenlet_directory = channel.receive()
    _receive_descriptors(descriptor_socket, [protocol.ENVIRON_FD])
    _confine(descriptor_socket, filter_program, vdso_offsets)
    greenlet = _install_kernel(greenlet_directory)
    channel.send((sys.version, sys.path, vdso.CLOCK_ADDRESS))
    while (request := channel.receive()) is not None:
        preload.preload(*request)
        channel.send(True)
    gc.collect()
    gc.freeze()
    channel.send(True)
    _fork_on_request(descriptor_socket, greenlet)


def _confine(descriptor_socket: Any, filter_program: bytes, vdso_offsets: dict[str, int]) -> None:
    placeholder, peer = _create_real_pair()
    os.dup2(placeholder.fileno(), protocol.PLACEHOLDER_FD)
    placeholder.close()
    peer.close()
    confinement.prepare()
    vdso.set_monotonic_clock(protocol.BOOT_NS)
    vdso.patch(vdso_offsets)
    listener = confinement.install_filter(filter_program)
    descriptor_socket.sendmsg([b"."], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, struct.pack("i", listener))])
    os.close(listener)


def _install_kernel(greenlet_directory: str) -> ModuleType:
    """Replace the lowest modules, run `site`, and import the modules that most programs need. Return greenlet."""
    sys.modules.pop("threading", None)  # some versions of ctypes import it, and it would use the real kernel
    for module in (
        threads,
        sockets,
        hosts,
        polling,
        descriptors,
        clocks,
        signals,
        processes,
        files,
        environ,
    ):
        module.install()
    import_module("site").main()
    sys.path.append(greenlet_directory)  # in case this interpreter has none of its own
    greenlet = import_module("greenlet")
    sys.path.pop()
    import_module(f"{__package__}.stdlib").install()
    for name in _COMMON_MODULES:
        import_module(name)
    preload.install()
    scheduler.idle_checks.append(preload.check_search_path)
    return greenlet


def _fork_on_request(descriptor_socket: Any, greenlet: ModuleType) -> NoReturn:
    """Fork for a request of 0, and reap the child for any other.

    The loop frees all that it allocates. So every process begins with the same heap, and its objects get the same
    addresses.
    """
    while True:
        if pid := channel.receive_number():
            channel.send(processes.wait_for_real(pid, 0)[1])
        elif pid := processes.fork_for_real():
            channel.send(pid)
        else:
            _become_process(descriptor_socket, greenlet)
        del pid


def _receive_descriptors(descriptor_socket: Any, numbers: list[int]) -> None:
    """Receive descriptors, and give them these numbers."""
    _, ((_, _, data),), _, _ = descriptor_socket.recvmsg(1, _socket.CMSG_SPACE(4 * _MAX_PASSED_DESCRIPTORS))
    for (descriptor,), number in zip(struct.iter_unpack("i", data), numbers, strict=False):
        _real["dup2"](descriptor, number)
        _real["close"](descriptor)


def _become_process(descriptor_socket: Any, greenlet: ModuleType) -> NoReturn:
    processes.die_with_parent()
    gc.collect()  # it empties the free lists
    directories = range(protocol.FIRST_DIRECTORY_FD, protocol.FIRST_VIRTUAL_FD)
    own = protocol.CHANNEL_FD, protocol.TRACEBACK_FD, protocol.OUTPUTS_FD, protocol.ENVIRON_FD
    _receive_descriptors(descriptor_socket, [*own, 1, *directories])
    descriptor_socket.close()
    _real["dup2"](1, 2)
    channel.real_pid = channel.get_real_pid()
    sys.dont_write_bytecode = True
    faulthandler.register(protocol.TRACEBACK_SIGNAL, protocol.TRACEBACK_FD, all_threads=False)
    settings = channel.receive()
    os.chdir(settings["directory"])
    os.environ.update(settings["variables"])
    if settings["executable"] is not None:
        channel.send(None)
        processes.execute_for_real(settings["executable"], settings["arguments"], dict(os.environ))
    seed = settings["seed"]
    processes.start(settings["pid"], seed)
    files.start(settings["directories"])
    hosts.start(settings["host"], settings["addresses"])
    endpoints.start(settings["addresses"][settings["host"]], seed, settings["has_harness_socket"])
    vars(sys.modules["tempfile"])["tempdir"] = None
    vars(sys.modules["platform"])["_uname_cache"] = None
    channel.send(None)
    scheduler.run_steps(partial(program.run, settings["arguments"], settings["search_path"]), seed + 1, greenlet)
