"""Registers replicated with Paxos (CASPaxos), whose nodes may or may not notice that they have lost data.

    paxos_server.py NUMBER MISSING_LOG SHORT_LOG INTACT_LOG ON_SIGTERM ADDRESS...

A proposer asks only as many acceptors as it needs, itself first, so every update is on a bare majority. Nothing is
synced, so a power failure can leave a log that looks intact but lacks votes. Only INTACT_LOG=recover survives that.
"""

import asyncio
import json
import os
import random
import signal
import sys
import time
import zlib
from contextlib import suppress
from pathlib import Path

PORT, PEER_TIMEOUT_S = 7000, 0.15
CLIENT_TIMEOUT_S = 0.8
number, missing_log, short_log, intact_log, on_sigterm, *addresses = sys.argv[1:]
peers = [address for index, address in enumerate(addresses) if index != int(number)]
log, length = Path("data/log"), Path("data/length")
registers = {}  # key -> [promised ballot, accepted ballot, value]
is_recovering = False
locks = {}


def store(key, register):
    registers[key] = register
    record = json.dumps([key, register]).encode()
    with log.open("ab") as file:
        file.write(b"%d %s\n" % (zlib.crc32(record), record))
    length.with_suffix(".new").write_text(str(log.stat().st_size))
    length.with_suffix(".new").replace(length)


def load():
    """Read the intact records, and return what to do about the others."""
    if not log.exists() and not length.exists():
        return missing_log
    intact = b""
    for line in log.read_bytes().splitlines(keepends=True) if log.exists() else ():
        checksum, _, record = line[:-1].partition(b" ")
        if not line.endswith(b"\n") or checksum != b"%d" % zlib.crc32(record):
            break
        key, registers[key] = json.loads(record)
        intact += line
    is_short = not (length.exists() and length.read_bytes().isdigit()) or len(intact) < int(length.read_bytes())
    if not (is_short and short_log == "refuse"):
        log.write_bytes(intact)
    return short_log if is_short else intact_log


async def call(address, *request):
    with suppress(OSError, ValueError):
        async with asyncio.timeout(PEER_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(address, PORT, limit=1 << 24)
            try:
                writer.write(json.dumps(request).encode() + b"\n")
                return json.loads(await reader.readline())
            finally:
                writer.close()
    return None


async def recover():
    """Learn every vote that this node may have cast. Its proposer voted first, so some peer has it."""
    global is_recovering
    for peer in peers:
        while (theirs := await call(peer, "dump")) is None:
            await asyncio.sleep(0.05)
        for key, (promised, *accepted) in theirs.items():
            own = registers.get(key, [0, 0, None])
            registers[key] = [max(promised, own[0]), *max(accepted, own[1:], key=lambda vote: vote[0])]
    length.write_text("recovering")  # so that a crash from here on does not leave a log that looks complete
    records = [json.dumps(item).encode() for item in registers.items()]
    log.write_bytes(b"".join(b"%d %s\n" % (zlib.crc32(record), record) for record in records))
    length.write_text(str(log.stat().st_size))
    is_recovering = False


def vote(key, ballot, *value):
    """Promise the ballot, or accept the value. Return the register, whose promise is higher if the vote is no."""
    register = registers.get(key, [0, 0, None])
    if ballot >= register[0]:
        store(key, [ballot, ballot, *value] if value else [ballot, *register[1:]])
    return registers[key]


async def collect(key, ballot, *value):
    """Return the votes of a majority, or None."""
    votes = [vote(key, ballot, *value)]
    for peer in random.sample(peers, len(peers)):
        if 2 * len(votes) <= len(addresses) and (answer := await call(peer, "vote", key, ballot, *value)):
            votes.append(answer)
    highest = max(promised for promised, *_ in votes)
    vote(key, highest) if highest > ballot else None
    return votes if 2 * len(votes) > len(addresses) and highest == ballot else None


async def propose(key, *value):
    arrived_s = time.monotonic()
    async with locks.setdefault(key, asyncio.Lock()):
        if time.monotonic() - arrived_s > CLIENT_TIMEOUT_S:
            return None  # on a busy machine, requests that nobody waits for would keep all new ones waiting
        for attempt in range(6):
            await asyncio.sleep(random.random() * 0.005 * attempt)
            ballot = (registers.get(key, [0])[0] // 100 + 1) * 100 + int(number)
            if votes := await collect(key, ballot):
                chosen = value or max(votes, key=lambda register: register[1])[2:]
                if await collect(key, ballot, *chosen):
                    return list(chosen)
                if value:  # it may have been chosen all the same, and must not be written twice
                    return None
    return None


async def serve(reader, writer):
    with suppress(OSError, ValueError):
        verb, *arguments = json.loads(await reader.readline())
        if verb == "crash":
            os.abort()
        if verb == "dump" or is_recovering:
            answer = registers if verb == "dump" else None
        else:
            answer = await propose(*arguments) if verb == "propose" else vote(*arguments) if verb == "vote" else True
        writer.write(json.dumps(answer).encode() + b"\n")
        await writer.drain()
    writer.close()


def shut_down(*_):
    print("SIGTERM", flush=True)
    if on_sigterm == "panic":
        print("panic: close of closed channel\n\ngoroutine 1 [running]:\nmain.main()", flush=True)
    if on_sigterm != "ignore":
        os.abort() if on_sigterm == "crash" else os._exit(0 if on_sigterm == "exit" else 2)


async def main():
    global is_recovering
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, shut_down)
    print(action := load(), flush=True)
    if action == "refuse":
        raise ValueError("FATAL: the log is damaged")
    is_recovering = action == "recover"
    server = await asyncio.start_server(serve, "0.0.0.0", PORT)
    if is_recovering:
        await recover()
    await server.serve_forever()


asyncio.run(main())
