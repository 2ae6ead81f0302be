"""Sets as lists in Redis."""

import os

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

DEFINITE = (redis.ResponseError,)

host, port = os.environ["DB_ADDRESS"].split(":")
retry = Retry(NoBackoff(), int(os.environ["RETRIES"]))
client = redis.Redis(host, int(port), retry=retry, retry_on_error=[redis.ConnectionError])


def start():
    client.ping()


def add(key, element):
    client.rpush(f"set:{key}", element)


def members(key):
    return [int(element) for element in client.lrange(f"set:{key}", 0, -1)]
