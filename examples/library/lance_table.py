"""Sets as rows of one Lance table."""

import os
import threading

import lance
import pyarrow as pa

URI = "s3://test/table"
OPTIONS = {"aws_endpoint": f"http://{os.environ['S3_ADDRESS']}", "aws_region": "us-east-1", "allow_http": "true"}

turn = threading.Lock()  # the handle of a table is not meant for several threads
tables = []


def row(key, element):
    return pa.table({"key": pa.array([key], pa.int64()), "element": pa.array([element], pa.int64())})


def start():
    try:
        tables.append(lance.dataset(URI, storage_options=OPTIONS))
    except ValueError:
        if os.environ["NODE"] != "n1":  # one node creates the table, and the others wait for it
            raise
        tables.append(lance.write_dataset(row(-1, 0), URI, storage_options=OPTIONS))


def open_latest():
    tables[0].checkout_latest()
    return tables[0]


def add(key, element):
    with turn:
        open_latest().insert(row(key, element))


def members(key):
    with turn:
        return open_latest().to_table(filter=f"key = {key}")["element"].to_pylist()
