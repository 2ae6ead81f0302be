"""The built-in adapter of etcd, with a fault that kills a node in the middle of a compaction.

docs/bugs-found.md has the command that makes the revision of etcd 3.4.23 go back.
"""

from contextlib import closing
from http.client import HTTPException

from splitbrain import Fault, SkipFault
from splitbrain.systems import Etcd, EtcdClient


class CompactAndKill(Fault):
    def start(self, node, nodes):
        try:
            with closing(EtcdClient(node, timeout_s=10)) as client:
                revision = client.post("maintenance/status", dict)["header"]["revision"]
                client.post("kv/compaction", dict, revision=revision, physical=True)
        except (OSError, HTTPException) as error:
            raise SkipFault(error) from error
        # With batches=tiny, it has now removed its keys, but not yet recorded that it is done.
        return node.kill()


class EtcdCompaction(Etcd):
    faults = [*Etcd.faults, CompactAndKill]
