"""Let the conformance suite talk to simulated programs, to which only the adapter's process can connect.

That process imports this module, and keeps the connections.
"""

from itertools import count

_connections = {}
_numbers = count()


async def _connect(side, node, timeout_s):
    connection = await side.connect(node, timeout_s)
    _connections[number := next(_numbers)] = connection
    return number


async def _call(number, frame, timeout_s):
    return await _connections[number].call(frame, timeout_s)


async def _close(number):
    _connections[number].close()


class ForwardedConnection:
    def __init__(self, environment, number):
        self._environment, self._number = environment, number

    @classmethod
    async def open(cls, environment, node, timeout_s):
        return cls(environment, await environment.call_adapter(_connect, environment, node, timeout_s))

    async def call(self, frame, timeout_s):
        return await self._environment.call_adapter(_call, self._number, frame, timeout_s)

    def close(self):
        self._environment._adapter.begin_call(_close, self._number)
