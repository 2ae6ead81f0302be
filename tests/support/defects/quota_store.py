"""Correct stores that declare `max_keys`. `Keys5` has room for five keys, and so on."""

import ailing_server
import forgetful_store

from splitbrain.harness.systems.builtin.raft import Raft


class Enforcing(forgetful_store.Store):
    """It refuses any request that names a key too many, even a read. The clients share one process."""

    def __init__(self, **keywords):
        super().__init__(**keywords)
        self._keys = set()

    def handle(self, node, send, method, *arguments):
        keys = self._keys.union(ailing_server.list_keys(method, arguments))
        if len(keys) > self.max_keys:
            raise ailing_server.RefusedError("the quota is used up")
        self._keys = keys
        return send(method, *arguments)


class Keys1(Enforcing):
    max_keys = 1


class Keys2(Enforcing):
    max_keys = 2


class Keys5(Enforcing):
    max_keys = 5


class Keys30(Enforcing):
    max_keys = 30


class Standby(forgetful_store.Store):
    may_rejoin_as_standby = True


class Unenforced(forgetful_store.Store):
    max_keys = 1


class Raft1(Raft):
    max_keys = 1


class Raft2(Raft):
    max_keys = 2


class Raft5(Raft):
    max_keys = 5


class Raft30(Raft):
    max_keys = 30
