"""Each addition is a queued workflow of DBOS, whose transaction is promised to commit exactly once."""

import os

import psycopg
from dbos import DBOS, Queue
from sqlalchemy import text

URL = f"postgresql://postgres:unused@{os.environ['DB_ADDRESS']}/postgres"

databases = {"system_database_url": URL, "application_database_url": URL}
identity = {"name": "sets", "executor_id": os.environ["NODE"], "application_version": "1"}
DBOS(config={**databases, **identity, "run_admin_server": False, "log_level": "WARNING"})
queue = Queue("additions", polling_interval_sec=0.3)


@DBOS.transaction()
def insert(key, element):
    DBOS.sql_session.execute(text("INSERT INTO sets VALUES (:key, :element)"), {"key": key, "element": element})


@DBOS.workflow()
def record(key, element):
    insert(key, element)


def query(statement, *arguments):
    with psycopg.connect(URL) as connection:
        cursor = connection.execute(statement, arguments)
        return cursor.fetchall() if cursor.description else None


def start():
    if os.environ["NODE"] != "n1":  # one node migrates the schemas, and the others wait for it
        query("SELECT 1 FROM sets LIMIT 1")
    query("SELECT 1")
    DBOS.launch()
    query("CREATE TABLE IF NOT EXISTS sets (key bigint, element bigint)")


def add(key, element):
    queue.enqueue(record, key, element)


def members(key):
    return [element for (element,) in query("SELECT element FROM sets WHERE key = %s", key)]
