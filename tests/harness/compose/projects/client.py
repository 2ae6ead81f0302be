"""A register client for the projects in this directory. It runs in a service, with Debian's libraries."""

import json
import os
import sys
from urllib.request import urlopen

import psycopg2
from redis.cluster import RedisCluster

ADDRESS, PORT = os.environ["SPLITBRAIN_ADDRESS"], int(os.environ["SPLITBRAIN_PORT"])


class Patroni:
    """Uses the first node that is writable. A read is an update too, so that it needs the synchronous replica."""

    def __init__(self):
        self.connection = None

    def update(self, key, value, expression):
        if self.connection is None or self.connection.closed:
            hosts = ",".join([ADDRESS, *(node.split("=")[1] for node in os.environ["SPLITBRAIN_NODES"].split(","))])
            self.connection = psycopg2.connect(
                host=hosts, port=PORT, user="postgres", target_session_attrs="read-write"
            )
            self.connection.autocommit = True
        cursor = self.connection.cursor()
        cursor.execute("CREATE TABLE IF NOT EXISTS kv (k bigint PRIMARY KEY, v int)")
        query = f"INSERT INTO kv VALUES (%s, %s) ON CONFLICT (k) DO UPDATE SET v = {expression} RETURNING v"
        cursor.execute(query, (key, value))
        return cursor.fetchone()[0]

    def read(self, key):
        return self.update(key, None, "kv.v")

    def write(self, key, value):
        self.update(key, value, "excluded.v")

    def status(self):
        members = json.load(urlopen(f"http://{ADDRESS}:8008/cluster", timeout=0.5))["members"]
        own = json.load(urlopen(f"http://{ADDRESS}:8008/patroni", timeout=0.5))
        if own["state"] != "running" or not any(member["role"] == "sync_standby" for member in members):
            return None
        leader = next((member["name"] for member in members if member["role"] == "leader"), None)
        return {"leads": own["role"] in ("master", "primary"), "leader": leader, "term": own.get("timeline", 0)}


class Redis:
    def __init__(self):
        self.cluster = None

    def connect(self):
        # A retry could apply a write twice.
        self.cluster = self.cluster or RedisCluster(ADDRESS, PORT, socket_timeout=0.8, cluster_error_retry_attempts=1)
        return self.cluster

    def read(self, key):
        return json.loads(self.connect().get(key) or "null")

    def write(self, key, value):
        self.connect().set(key, value)


client = {"patroni": Patroni, "redis": Redis}[sys.argv[1]]()
operations = [name for name in ("read", "write", "status") if hasattr(client, name)]
print(json.dumps({"type": "ready", "operations": operations}), flush=True)
for request in map(json.loads, sys.stdin):
    try:
        reply = {"type": "ok", "value": getattr(client, request["f"])(*request["args"])}
    except Exception as error:  # noqa: BLE001 - each library has its own
        reply = {"type": "info", "error": str(error).strip()}
    print(json.dumps({"id": request["id"], **reply}), flush=True)
