"""A store in the harness' own memory, with bugs that are easy to miss and clients that are easy to misjudge."""

from __future__ import annotations

import asyncio
import itertools
import threading
import time
from urllib.request import urlopen

from splitbrain import System, Versioned

VALUES, LOCK, REVISIONS = {}, threading.Lock(), itertools.count(1)


class Racy:
    """Takes 30 ms between looking at a value and replacing it."""

    def __init__(self, url):
        self.url = url

    def read(self, key):
        return VALUES.get(key)

    def write(self, key, value):
        VALUES[key] = value

    def cas(self, key, old, new):
        matches = VALUES.get(key) == old
        time.sleep(0.03)
        if matches:
            VALUES[key] = new
        return matches

    def total(self, key):
        return VALUES.get(key, 0)

    def increase(self, key, amount):
        found = self.total(key)
        time.sleep(0.03)
        VALUES[key] = found + amount


class Blocking(Racy):
    async def cas(self, key, old, new):
        return super().cas(key, old, new)


class BlockingLater(Racy):
    async def cas(self, key, old, new):
        await asyncio.sleep(0.04)
        return super().cas(key, old, new)


class WithoutTimeout(Racy):
    async def read(self, key):
        urlopen(self.url).close()
        return super().read(key)


class Revisions(Racy):
    def read(self, key):
        return VALUES.get(key, Versioned(None, 0))

    def write(self, key, value):
        with LOCK:
            VALUES[key] = Versioned(value, next(REVISIONS))
            return VALUES[key]


class TypoInRead(Racy):
    def read(self, key):
        return self.conection.get(key)


class Typos(TypoInRead):
    def write(self, key, value):
        self.conection.put(key, value)


class Late(Racy):
    """Is made by a coroutine. The first read after a restart finds no leader."""

    async def made(self):
        return self

    def read(self, key):
        if VALUES.pop("electing", False):
            raise ConnectionError("no leader yet")
        return super().read(key)

    async def close(self):
        pass


CLIENTS = {kind.__name__: kind for kind in (Racy, *Racy.__subclasses__(), Typos)}


class Misleading(System):
    workloads = ("register", "cas-register", "counter")
    buffers_updates = True
    settings = {"client": list(CLIENTS)}  # noqa: RUF012

    def command(self, node, nodes):
        VALUES["electing"] = len(VALUES) > 1
        return [node.python, "-m", "http.server", str(node.port)]

    def client(self, node, nodes):
        client = CLIENTS[self.tuning["client"]](f"http://{node.address}:{node.port}")
        return client.made() if isinstance(client, Late) else client
