"""Transactions on SQLite, which stands in for any database with a driver."""

import json
import sqlite3

from splitbrain import NodeStatus, System


class Client:
    def __init__(self, path):
        self.db = sqlite3.connect(path)
        self.db.execute("CREATE TABLE IF NOT EXISTS lists (key INTEGER PRIMARY KEY, elements TEXT)")

    def transact(self, steps):
        with self.db:  # commits, or rolls back after an exception
            self.db.execute("BEGIN IMMEDIATE")
            return [self.read(key) if action == "r" else self.append(key, value) for action, key, value in steps]

    def read(self, key):
        row = self.db.execute("SELECT elements FROM lists WHERE key = ?", [key]).fetchone()
        return "r", key, json.loads(f"[{row[0]}]") if row else []

    def append(self, key, element):
        update = "UPDATE SET elements = elements || ',' || excluded.elements"
        self.db.execute(f"INSERT INTO lists VALUES (?, ?) ON CONFLICT (key) DO {update}", [key, element])
        return "append", key, element

    def close(self):
        self.db.close()


class SQLite(System):
    workloads = ["list-append"]
    settings = {"isolation": ["serializable"]}

    def command(self, node, nodes):
        return ["sleep", "infinity"]  # SQLite has no server

    def status(self, node, nodes):
        return NodeStatus()

    def client(self, node, nodes):
        return Client(f"{nodes[0].data}/lists.db")
