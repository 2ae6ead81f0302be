"""Calls to the Docker Engine, each with a deadline and with the SDK's exceptions translated.

Not responsible for what is asked. Each call has its own client, because it has its own thread.
"""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import urlsplit

from splitbrain.harness.environments.concurrency import in_thread
from splitbrain.harness.errors import EnvironmentFailure, UsageError, missing_package

if TYPE_CHECKING:
    from docker import DockerClient

T = TypeVar("T")
LOOPBACK = "127.0.0.1"
_DEADLINE_S = 15.0
_PROBE_TIMEOUT_S = 3


class DockerEngine:
    """The engine that Docker's environment variables name, by default the one on this machine."""

    def __init__(self) -> None:
        self._version: str | None = None  # None: negotiate the API version, which takes one more request
        self._creating: dict[object, str] = {}

    @property
    def unanswered(self) -> str:
        """Return what was requested but never confirmed, and so may still be created; empty if nothing."""
        return ", ".join(sorted(self._creating.values()))

    async def call(
        self, what: str, work: Callable[[DockerClient], T], deadline_s: float = _DEADLINE_S, creates: bool = False
    ) -> T:
        """Return what `work` returns. Raises `EnvironmentFailure` if the engine refuses or does not answer in time.

        `creates`: the call creates something that stays (see `unanswered`).

        A cancelled caller still waits for the call: a container created after the teardown would stay for ever.
        """

        def ask(client: DockerClient) -> T:
            with closing(client):
                return work(client)

        return await self.open(what, self._recorded(what, ask) if creates else ask, deadline_s)

    def _recorded(self, what: str, work: Callable[[DockerClient], T]) -> Callable[[DockerClient], T]:
        """Return the same call, listed as unanswered while it runs, and for good if the engine lets it time out."""
        from requests.exceptions import Timeout

        def recorded(client: DockerClient) -> T:
            call = object()
            self._creating[call] = what
            try:
                created = work(client)
            except Timeout:
                raise
            except BaseException:
                self._creating.pop(call)
                raise
            self._creating.pop(call)
            return created

        return recorded

    async def open(self, what: str, make: Callable[[DockerClient], T], deadline_s: float = _DEADLINE_S) -> T:
        """Return what `make` returns, which keeps its client and has to close it. Raises as `call` does."""
        from docker.errors import DockerException

        try:
            return await in_thread("docker", lambda: make(self._client(deadline_s)), deadline_s)
        except TimeoutError as error:
            raise EnvironmentFailure(f"docker: {what}: no answer within {deadline_s:.0f} s") from error
        except (DockerException, OSError) as error:
            raise EnvironmentFailure(f"docker: {what}: {first_line(error)}") from error

    def _client(self, timeout_s: float) -> DockerClient:
        client = _connect(max(1, int(timeout_s)), self._version)
        self._version = client.api.api_version
        return client


def _connect(timeout_s: int, version: str | None = None) -> DockerClient:
    """Return a client that speaks that version of the API, by default the engine's own."""
    from docker import from_env
    from docker.constants import MINIMUM_DOCKER_API_VERSION

    if version is None:  # the SDK would ask by itself, but before it can be told to ignore the variables below
        with closing(_connect(timeout_s, MINIMUM_DOCKER_API_VERSION)) as first:
            # As the docker command does. Podman takes seconds for /version, since it asks the package manager.
            ping = first.api.get(f"{first.api.base_url}/_ping", timeout=timeout_s)
            version = ping.headers.get("Api-Version") or first.api.version(api_version=False).get("ApiVersion")
    client = from_env(version=version, timeout=timeout_s)
    client.api.trust_env = False  # REQUESTS_CA_BUNDLE would replace the engine's own CA, and http_proxy divert calls
    return client


def machine_address() -> str:
    """Return the address of the engine's machine, where it publishes ports. Blocks on the resolver."""
    named = os.environ.get("DOCKER_HOST", "")
    url = urlsplit(named if "://" in named else f"tcp://{named}")
    if url.scheme not in ("tcp", "http", "https", "ssh") or url.hostname in (None, "0.0.0.0", "::1"):
        return LOOPBACK
    try:
        return socket.gethostbyname(str(url.hostname))
    except OSError as error:
        raise UsageError(f"DOCKER_HOST={named}: {url.hostname} has no IPv4 address: name the engine by one") from error


def unavailable() -> str | None:
    """Return in one line why no engine can be used, with the next step; None if one answers."""
    try:
        # The folder `docker` of a checkout can be imported too, so the name alone proves nothing.
        from docker.errors import DockerException
    except ImportError as error:
        return missing_package(error) or str(error)
    try:
        with closing(_connect(_PROBE_TIMEOUT_S)) as client:
            client.ping()
    except (DockerException, OSError) as error:
        host = os.environ.get("DOCKER_HOST", "the default socket")
        return f"no Docker Engine answers at {host} ({_root_cause(error)}): start one, or set DOCKER_HOST"
    return None


def identity() -> str | None:
    """Return which engine answers; None if none does or it has no stable identity.

    The data directory is part of it, because several engines on one machine may share the machine's id. Podman has no
    identity: it returns a new id for each request.
    """
    from docker.errors import DockerException

    try:
        with closing(_connect(_PROBE_TIMEOUT_S)) as client:
            first, second = (client.info() for _ in range(2))
    except (DockerException, OSError):
        return None
    return f"{first['ID']} ({first['DockerRootDir']})" if first["ID"] and first["ID"] == second["ID"] else None


async def require(wanted: str | None, host: str | None) -> None:
    """Raise `EnvironmentFailure` unless the engine with that identity answers; `host` was DOCKER_HOST at that time."""
    if (reason := await asyncio.to_thread(unavailable)) is not None:
        raise EnvironmentFailure(reason)
    if wanted is not None and wanted != await asyncio.to_thread(identity):
        remedy = f"set DOCKER_HOST={host}" if host else "unset DOCKER_HOST"
        raise EnvironmentFailure(f"it ran on the engine {wanted}, but another one answers: {remedy}")


def _root_cause(error: BaseException) -> str:
    """Return the first cause: the SDK wraps a refused connection three times."""
    while (earlier := error.__cause__ or error.__context__) is not None:
        error = earlier
    return getattr(error, "strerror", None) or first_line(error)


def first_line(error: BaseException) -> str:
    """Return the first line of what an SDK exception says."""
    explanation = getattr(error, "explanation", None) or str(error) or type(error).__name__
    return str(explanation).strip().splitlines()[0]
