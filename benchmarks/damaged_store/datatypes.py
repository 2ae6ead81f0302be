"""The store's data types: one function for each client method of the built-in workloads.

Values are replaced, and never changed in place, so a shallow copy of the state is a snapshot. An absent key reads as
None.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

Key = int | str
State = dict[Key, Any]
Request = Sequence[Any]
"""The name of a method, followed by its arguments."""

LAST_ID = "last-id"
_READS = ("read", "members", "total", "balances", "poll", "scan", "watch")
_READ_STEPS = ("r", "select")


def execute(state: State, request: Request) -> object:
    """Apply the request to the state, and return the reply."""
    method, *arguments = request
    return _METHODS[method](state, *arguments)


def is_update(request: Request) -> bool:
    """Return whether the request may change the state."""
    match request:
        case ["transact", steps]:
            return any(action not in _READ_STEPS for action, _, _ in steps)
    return request[0] not in _READS


def list_read_keys(state: State, request: Request) -> list[Key]:
    """Return the keys of a request that is not an update."""
    match request:
        case ["transact", steps]:
            return [key for _, key, _ in steps]
        case ["balances"]:
            return list(state)
    return [request[1]]


def list_differing_keys(one: State, other: State) -> list[Key]:
    return [key for key in one | other if one.get(key) != other.get(key)]


def read(state: State, key: Key) -> object:
    return state.get(key)


def write(state: State, key: Key, value: object) -> None:
    state[key] = value


def cas(state: State, key: Key, old: object, new: object) -> bool:
    if state.get(key) != old:
        return False
    state[key] = new
    return True


def erase(state: State, key: Key) -> None:
    state[key] = None


def members(state: State, key: Key) -> list[Any]:
    return state.get(key) or []


def add(state: State, key: Key, element: object) -> None:
    state[key] = [*members(state, key), element]


def remove(state: State, key: Key, element: object) -> None:
    state[key] = [other for other in members(state, key) if other != element]


def dequeue(state: State, key: Key) -> object:
    elements = members(state, key)
    if not elements:
        return None
    state[key] = elements[1:]
    return elements[0]


def total(state: State, key: Key) -> int:
    return state.get(key) or 0


def increase(state: State, key: Key, amount: int) -> None:
    state[key] = total(state, key) + amount


def generate(state: State) -> int:
    increase(state, LAST_ID, 1)
    return total(state, LAST_ID)


def read_lock(state: State, key: Key) -> tuple[str | None, int]:
    """Return the lock's holder, if any, and its newest fencing token."""
    holder, token = state.get(key) or (None, 0)
    return holder, token


def acquire(state: State, key: Key, owner: str) -> int | bool:
    holder, token = read_lock(state, key)
    if holder is not None:
        return False
    state[key] = [owner, token + 1]
    return token + 1


def release(state: State, key: Key, owner: str) -> bool:
    holder, token = read_lock(state, key)
    if holder != owner:
        return False
    state[key] = [None, token]
    return True


def transfer(state: State, source: Key, target: Key, amount: int) -> None:
    increase(state, source, -amount)
    increase(state, target, amount)


def balances(state: State) -> dict[Key, int]:
    return {account: total(state, account) for account in state}


def append(state: State, key: Key, value: object) -> int:
    offset = len(members(state, key))
    add(state, key, value)
    return offset


def poll(state: State, key: Key, offset: int) -> list[tuple[int, object]]:
    return list(enumerate(members(state, key)))[offset:]


def transact(state: State, steps: Sequence[Request]) -> list[Request]:
    completed: list[Request] = []
    for action, key, value in steps:
        match action:
            case "r":
                value = read(state, key)
            case "select":
                value = members(state, key)
            case "w":
                write(state, key, value)
            case "append" | "insert":
                add(state, key, value)
        completed.append([action, key, value])
    return completed


def put(state: State, key: Key, name: str, value: str | None) -> int:
    """Return the revision of the write. A directory is stored as the list of its events."""
    revision = len(members(state, key)) + 1
    add(state, key, [revision, name, value])
    return revision


def delete(state: State, key: Key, name: str) -> int | bool:
    if name not in _read_directory(state, key):
        return False
    return put(state, key, name, None)


def scan(state: State, key: Key) -> dict[str, object]:
    items = list(_read_directory(state, key).values())
    return {"revision": len(members(state, key)), "items": items}


def watch(state: State, key: Key, after: int) -> list[Any]:
    return members(state, key)[after:]


def _read_directory(state: State, key: Key) -> dict[str, object]:
    """Return `[name, value, revision]` for each name that exists."""
    items: dict[str, object] = {}
    for revision, name, value in members(state, key):
        if value is None:
            del items[name]
        else:
            items[name] = [name, value, revision]
    return items


_METHODS: dict[str, Callable[..., object]] = {
    "read": read,
    "write": write,
    "cas": cas,
    "erase": erase,
    "add": add,
    "remove": remove,
    "members": members,
    "enqueue": add,
    "dequeue": dequeue,
    "increase": increase,
    "total": total,
    "generate": generate,
    "acquire": acquire,
    "release": release,
    "transfer": transfer,
    "balances": balances,
    "append": append,
    "poll": poll,
    "transact": transact,
    "put": put,
    "delete": delete,
    "scan": scan,
    "watch": watch,
}
