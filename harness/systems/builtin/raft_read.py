"""Print a key's value in the built-in Raft as JSON, for its `read_command`. The arguments are NODE HOST PORT KEY."""

import asyncio
import json
import os
import sys

from splitbrain.raft_impl.client import Client, OperationError


def _parse_pairs(variable: str) -> dict[str, str]:
    return dict(pair.split("=") for pair in os.environ.get(variable, "").split(",") if pair)


async def _read(node: str, host: str, port: str, key: str) -> object:
    addresses = {node: (host, int(port))}
    # A follower only names its leader. The script of a bug report says where all nodes are, as for any client program.
    ports = _parse_pairs("SPLITBRAIN_PORTS")
    for peer, address in _parse_pairs("SPLITBRAIN_NODES").items():
        addresses.setdefault(peer, (address, int(ports[peer])))
    async with Client(addresses) as client:
        value, _ = await client.read(key)
    return value


if __name__ == "__main__":
    try:
        print(json.dumps(asyncio.run(_read(*sys.argv[1:]))))
    except OperationError as error:
        sys.exit(str(error))
