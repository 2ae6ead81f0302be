"""Sets as rows of one Lance table."""

import functools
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


@functools.lru_cache(maxsize=1)
def read_rows(version):
    """Each append adds a file, so a scan is slow. An audit reads many keys of the same version."""
    return tables[0].to_table().to_pylist()


def members(key):
    with turn:
        return [each["element"] for each in read_rows(open_latest().version) if each["key"] == key]
