"""The data of the matrix's system, for every workload."""

import json
import os
import threading
from collections import Counter, defaultdict

import ailing_server

IDENTIFIERS = "identifiers"
BOOKINGS = "bookings"


def is_update(method, arguments):
    return method != "balances" and ailing_server.is_update(method, arguments)


class Operations(ailing_server.Operations):
    def erase(self, key):
        self.write(key, None)

    def remove(self, key, element):
        self.append(f"removed from {key}", element)

    def members(self, key):
        removed = super().members(f"removed from {key}")
        return [value for value in super().members(key) if value not in removed]

    def enqueue(self, key, value):
        self.append(key, value)

    def dequeue(self, key):
        taken_key = f"taken from {key}"
        taken_count = len(self.members(taken_key))
        waiting = self.members(key)[taken_count:]
        if not waiting:
            return None
        self.append(taken_key, waiting[0])
        return waiting[0]

    def generate(self):
        return self.append(IDENTIFIERS, None)

    def transfer(self, source, target, amount):
        self.append(BOOKINGS, [source, -amount])
        self.append(BOOKINGS, [target, amount])
        return True

    def balances(self):
        balances = Counter()
        for account, amount in self.members(BOOKINGS):
            balances[account] += amount
        return balances


class MemoryStore:
    def __init__(self, has_registers):
        self._has_registers = has_registers
        self._values = defaultdict(list)
        self._lock = threading.Lock()

    def execute(self, method, arguments, is_lossy=False):
        """Return the result, and whether a write was lost."""
        with self._lock:
            operations = Operations(self._values, self._has_registers)
            result = getattr(operations, method)(*arguments)
            if not (is_lossy and operations.updates):
                return result, False
            # Only the last write is lost, since a bank that loses a whole transfer still has the right total.
            key, _ = operations.updates[-1]
            self._values[key].pop()
            return result, True


class FileStore:
    """A store that processes can share. Each appends its request to a file, and executes the file up to there.

    They need no common lock, so a process that is paused holds up no other.
    """

    def __init__(self, path, has_registers):
        self._memory = MemoryStore(has_registers)
        self._lock = threading.Lock()
        self._writer = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_APPEND)
        self._reader = os.open(path, os.O_RDONLY)
        self._executed_size = 0

    def execute(self, *request):
        with self._lock:
            os.write(self._writer, ailing_server.encode(request))
            size = os.lseek(self._writer, 0, os.SEEK_CUR)
            lines = os.read(self._reader, size - self._executed_size).splitlines()
            self._executed_size = size
            outcomes = [self._memory.execute(*json.loads(line)) for line in lines]
            return outcomes[-1]
