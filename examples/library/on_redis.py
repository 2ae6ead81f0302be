"""redis-py on Redis. It needs `redis-server`, and the Python package `redis`.

splitbrain run --system examples/library/on_redis.py --env local --nodes 1 --nemesis link --tuning retries=3

That run is invalid, because a retry appends an element twice. Without retries, it is valid.
"""

from library import Library

from splitbrain import Helper

DURABLE = ["--dir", "data", "--appendonly", "yes", "--appendfsync", "always"]


class RedisLists(Library):
    about = "sets as lists in Redis, through redis-py"
    module = "redis_lists"
    settings = {"retries": ["0", "3"]}
    packages = ["redis-server", "python3-redis"]
    helpers = {"db": Helper(["redis-server", "--protected-mode", "no", *DURABLE], port=6379)}
