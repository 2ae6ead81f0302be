"""Ask a node: through the adapter's Python client, through a client program, or with the system's own command."""

from __future__ import annotations

import asyncio
import importlib.util
import inspect
import json
import os
import socket
import subprocess
import sys
import types
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from .answers import Answer, extract_content, format_list

STATE = Path(".state")
ANY_KEY = "any"
STATUS = "status"
"""The method of a `Call` that only asks whether the node is ready."""

_MAX_REPEATS = 10_000
_COMMAND_TIMEOUT_S = 20
_NOT_STARTED = (126, 127)
"""The statuses of a shell that could not start a program."""
_DESCRIPTIONS = {"drained": "repeated {}", "records": "repeated {}", "balances": "the sum of {}"}
_NULLS = ("None", "nil", "(nil)")


class CannotAskError(Exception):
    """An error for which the client is at fault, so that it says nothing about the node."""


class Call(NamedTuple):
    """A call of a client's method. `form` says how its replies make up the answer.

    - `value`, `elements`: the reply is the answer, and is a single value or a collection.
    - `drained`: the call is repeated until it returns nothing, and each reply is an element.
    - `records`: the call is repeated from the offset after the last record.
    - `items`, `balances`: see `extract_content`.
    - `update`: the call changes the system, so it is not repeated once it has succeeded.

    `register` is the key whose plain `read` has the same content, for a client that lacks the method.
    """

    method: str
    arguments: Sequence[Any] = ()
    form: str = "value"
    register: int | str | None = None

    def __str__(self) -> str:
        text = f"{self.method}({format_list(self.arguments)})"
        return _DESCRIPTIONS.get(self.form, "{}").format(text)


STATUS_CALL = Call(STATUS, register=0)


class Node(types.SimpleNamespace):
    """What the adapter's methods get as `node`."""

    def __hash__(self) -> int:  # type: ignore[override]
        return hash(self.name)

    def run(self, command: object, *arguments: object, timeout_s: float = 30, **options: Any) -> object:  # noqa: ANN401
        if isinstance(command, (list, tuple)):
            words = [*command, *arguments]
        elif arguments:
            words = [command, *arguments]
        else:
            words = ["sh", "-c", command]
        options.setdefault("check", True)
        on_node = ["sh", "support/node.sh", self.name, *map(str, words)]
        return subprocess.run(on_node, capture_output=True, text=True, timeout=timeout_s, **options)


class Client(Protocol):
    def ask(self, call: Call) -> Answer:
        """Return the node's answer. Raises `CannotAskError`, or any other exception if the node does not answer."""


class StartHook:
    """The adapter's `after_start` for one node."""

    def __init__(self, adapter: Any, node: Node, nodes: Sequence[Node]) -> None:  # noqa: ANN401 - the user's class
        self._adapter = adapter
        self._node = node
        self._nodes = nodes

    def call(self) -> None:
        result = self._adapter.after_start(self._node, self._nodes)
        if inspect.iscoroutine(result):
            asyncio.run(result)

    def is_port_closed(self) -> bool:
        try:
            return not _accepts_connections(self._node)
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)


def is_proxy_variable(name: str) -> bool:
    return name.lower().endswith("_proxy")


def create_clients(settings: Mapping[str, Any], nodes: Sequence[Node]) -> list[tuple[Client, StartHook | None]]:
    """Return a client of each node, and what to call before that client is used. Raises `CannotAskError`."""
    # The script has kept the proxy variables that a node's command refers to. They are not meant for the clients.
    for name in list(filter(is_proxy_variable, os.environ)):
        del os.environ[name]
    adapter = _load_adapter(settings) if "file" in settings else None
    clients = _create_clients(settings, nodes, adapter)
    has_hook = settings.get("calls_after_start")
    hooks = [StartHook(adapter, node, nodes) if has_hook else None for node in nodes]
    return [(client, hooks[index]) for index, client in enumerate(clients)]


def _create_clients(settings: Mapping[str, Any], nodes: Sequence[Node], adapter: Any) -> list[Client]:  # noqa: ANN401
    if settings["kind"] == "command":
        return [_CommandClient(node, nodes) for node in nodes]
    if settings["kind"] == "program":
        return [_MethodClient(partial(_Program, node, nodes), partial(_accepts_connections, node)) for node in nodes]
    if settings["kind"] == "adapter":
        return [
            _MethodClient(partial(adapter.client, node, nodes), partial(adapter.status, node, nodes)) for node in nodes
        ]
    raise CannotAskError("the report has no client for this system")


def _accepts_connections(node: Node) -> bool:
    socket.create_connection((node.address, node.port), 1).close()
    return True


def _list_variables(node: Node, nodes: Sequence[Node]) -> dict[str, str]:
    return {
        **os.environ,
        "SPLITBRAIN_NODE": node.name,
        "SPLITBRAIN_ADDRESS": node.address,
        "SPLITBRAIN_PORT": str(node.port),
        "SPLITBRAIN_NODES": ",".join(f"{each.name}={each.address}" for each in nodes),
        "SPLITBRAIN_PORTS": ",".join(f"{each.name}={each.port}" for each in nodes),
        "SPLITBRAIN_TIMEOUT_MS": "3000",
    }


def _read_command(node: Node, key: object) -> list[bytes]:
    """Return what reproduce.sh has passed to `ask_with`."""
    return (STATE / f"{node.name}.{key}.command").read_bytes().split(b"\0")[:-1]


# -- the system's own command


class _CommandClient:
    """A client that runs a command.

    The command prints the key's value as JSON, or each of its elements on a line, or else nothing.
    """

    def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
        self._node = node
        self._variables = _list_variables(node, nodes)

    def ask(self, call: Call) -> Answer:
        command = [b"env", *_read_command(self._node, call.register)]
        done = subprocess.run(
            command, env=self._variables, capture_output=True, errors="replace", timeout=_COMMAND_TIMEOUT_S
        )
        if done.returncode in _NOT_STARTED:
            raise CannotAskError(done.stderr.strip())
        if done.returncode:
            raise OSError((done.stderr or done.stdout).strip())
        if call.method == STATUS:
            return Answer("ready")
        return Answer(parse_output(done.stdout, call.form))


def parse_output(output: str, form: str) -> object:
    """Return the value or the elements that a command has printed. Raises `CannotAskError`."""
    values = []
    for line in map(str.strip, output.splitlines()):
        if line in _NULLS:
            continue
        try:
            values += json.loads(f"[{line.strip(',')}]")
        except ValueError:
            if not line.isalnum():  # a string that needs no quotes
                raise CannotAskError(f"the command printed {output.strip()[:200]!r}, which is not JSON") from None
            values.append(line)
    if not values:
        return None
    if len(values) == 1 and (form == "value" or values[0] is None or isinstance(values[0], list)):
        return values[0]
    if form == "value":
        raise CannotAskError(f"the command printed {output.strip()[:200]!r}, which is more than one value")
    return values


# -- clients with a method for each operation


class _MethodClient:
    """A client that calls the object that `connect` returns, and replaces it after an error.

    Only one thread may use it.
    """

    def __init__(self, connect: Callable[[], Any], ask_status: Callable[[], object]) -> None:
        self._connect = connect
        self._ask_status = ask_status
        self._client: Any = None
        self._loop = asyncio.new_event_loop()
        self._drained: list[Any] = []
        self._updated: Answer | None = None

    def ask(self, call: Call) -> Answer:
        try:
            if call.form != "update":
                return self._ask(call)
            if self._updated is None:
                self._updated = self._ask(call)
            return self._updated
        except Exception as error:
            self._client = None
            lacks_file = isinstance(error, OSError) and error.filename is not None
            if lacks_file or isinstance(error, (AttributeError, ImportError, NameError, TypeError)):
                raise CannotAskError(f"the client raised {type(error).__name__}: {error}") from error
            raise

    def _ask(self, call: Call) -> Answer:
        if call.method == STATUS:
            if self._ask_status() is None:
                raise OSError("it is not ready")
            return Answer("ready")

        if self._client is None:
            self._client = self._finish(self._connect())
        has_method = getattr(self._client, call.method, None) is not None
        if not has_method:
            return self._use_register(call)
        if call.form == "drained":
            return self._drain(call)
        if call.form == "records":
            return self._poll(call)

        value, version = self._call(call.method, call.arguments)
        if call.method == "transact":
            if value is False:
                raise OSError("the transaction was aborted")
            *_, (_, _, value) = value
        return Answer(extract_content(call.form, value), version)

    def _use_register(self, call: Call) -> Answer:
        """The test builds sets, queues and the like on `read` and `cas`, if the client has only those."""
        if call.register is None:
            raise CannotAskError(f"the client has no method `{call.method}`")
        if call.form == "update":
            return self._call("cas", [call.register, None, 1])
        value = self._call("read", [call.register]).value
        return Answer(extract_content(call.form, value) if call.form == "balances" else value)

    def _drain(self, call: Call) -> Answer:
        """Return all elements that this client has got so far, also in earlier attempts."""
        for _ in range(_MAX_REPEATS):
            element = self._call(call.method, call.arguments).value
            if element is None:
                break
            self._drained.append(element)
        return Answer(list(self._drained))

    def _poll(self, call: Call) -> Answer:
        key, offset = call.arguments
        records = []
        for _ in range(_MAX_REPEATS):
            batch = self._call(call.method, [key, offset]).value
            if not batch or batch[-1][0] < offset:
                break
            records += batch
            offset = batch[-1][0] + 1
        return Answer(extract_content(call.form, records))

    def _call(self, method: str, arguments: Sequence[Any]) -> Answer:
        reply = self._finish(getattr(self._client, method)(*arguments))
        value, version = reply if isinstance(reply, Answer) else (reply, None)
        return Answer(json.loads(json.dumps(value, default=_convert_to_json)), version)

    def _finish(self, result: object) -> Any:  # noqa: ANN401 - whatever the client returns
        return self._loop.run_until_complete(result) if inspect.isawaitable(result) else result


def _convert_to_json(value: Any) -> object:  # noqa: ANN401 - whatever the client returns
    return value.decode("latin-1") if isinstance(value, bytes) else list(value)


class _Program:
    """A client program, which reads one JSON request from each line of its input, and prints one reply."""

    def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
        variables = _list_variables(node, nodes)
        pipe = subprocess.PIPE
        command = [b"env", *_read_command(node, ANY_KEY)]
        with open("clients.log", "ab") as log:
            self._process = subprocess.Popen(
                command, cwd="adapter", env=variables, stdin=pipe, stdout=pipe, stderr=log, text=True
            )
        self._last_id = 0
        try:
            greeting = self._receive()
        except EOFError:
            *_, last_line = "", *Path("clients.log").read_text(errors="replace").splitlines()
            raise CannotAskError(f"the client program did not start: {last_line}") from None
        for operation in greeting.get("operations", ()):
            setattr(self, operation, partial(self._request, operation))

    def _request(self, operation: str, *arguments: object) -> Answer:
        self._last_id += 1
        request = {"id": self._last_id, "f": operation, "args": arguments}
        try:
            print(json.dumps(request), file=self._process.stdin, flush=True)
            reply = self._receive()
            if reply.get("type") != "ok":
                raise OSError(reply.get("error"))
        except Exception:
            self._process.kill()
            raise
        return Answer(reply.get("value"), reply.get("version"))

    def _receive(self) -> dict[str, Any]:
        for line in self._process.stdout or ():
            if line.startswith("{"):
                return dict(json.loads(line))
        raise EOFError("the client program has exited")


# -- the adapter, which was written for a test harness that is not here


def _load_adapter(settings: Mapping[str, Any]) -> Any:  # noqa: ANN401 - the user's class
    sys.modules["splitbrain"] = _imitate_harness(settings["attributes"])
    file = Path("adapter", settings["file"]).absolute()
    sys.path.insert(0, str(file.parent))
    specification = importlib.util.spec_from_file_location("adapter_of_the_test", file)
    assert specification is not None
    assert specification.loader is not None
    module = sys.modules[specification.name] = importlib.util.module_from_spec(specification)
    try:
        specification.loader.exec_module(module)
        return getattr(module, settings["class"])()
    except Exception as error:
        raise CannotAskError(f"adapter/{file.name} could not be loaded: {error!r}") from error


class _Placeholder(Exception):  # noqa: N818 - it is not only an error
    """A placeholder for any other class of the harness. An adapter may raise, create or subclass it."""

    def __init__(self, *arguments: object, **fields: object) -> None:
        super().__init__(*arguments)
        vars(self).update(fields)


def _imitate_harness(attributes: Mapping[str, Any]) -> types.ModuleType:
    class System:
        lacks: frozenset[str] = frozenset()

        def __init__(self, **ignored: object) -> None:
            vars(self).update(attributes)

        def status(self, node: Node, nodes: Sequence[Node]) -> object:
            return _accepts_connections(node)

    def create_placeholder(name: str) -> type:
        if name.startswith("__"):
            raise AttributeError(name)
        placeholder = vars(harness)[name] = type(name, (_Placeholder,), {})
        return placeholder

    harness = types.ModuleType("splitbrain")
    vars(harness).update(System=System, ComposeSystem=System, Versioned=Answer, __getattr__=create_placeholder)
    return harness
