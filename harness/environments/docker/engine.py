"""Calls to the Docker Engine, with deadlines and with the SDK's exceptions translated.

Each call runs in its own thread, and therefore has its own client. The engine reports no progress, so a slow call
counts as progressing for as long as the engine answers pings.
"""

from __future__ import annotations

import asyncio
import os
import re
import socket
from collections.abc import Callable
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from splitbrain.harness.agent.deadline import Deadline, ignore_load, scale_to_load
from splitbrain.harness.environments.docker.logins import find_config_directory
from splitbrain.harness.environments.real.tasks import renew_by_pings, run_in_thread
from splitbrain.harness.errors import EnvironmentFailure, UsageError, missing_package
from splitbrain.harness.nodes.libraries import find_mismatch

if TYPE_CHECKING:
    from docker import DockerClient

T = TypeVar("T")
LOOPBACK = "127.0.0.1"
_DEADLINE_S = 15.0
_PROBE_TIMEOUT_S = 3
_DEFAULT_SOCKET = "/var/run/docker.sock"
_GROUP_HINT = "join the group docker with `sudo usermod -aG docker $USER` and log in again, or use a rootless engine"


class EngineUnusable(OSError):  # noqa: N818 - a state of the machine
    """Why the engine cannot be used, and what to do about it."""

    def __init__(self, problem: str, remedy: str) -> None:
        super().__init__(f"{problem}: {remedy}")
        self.problem = problem
        self.remedy = remedy


class NoAnswer(EngineUnusable):
    """There seems to be no engine at all."""

    def __init__(self, host: str, reason: str) -> None:
        super().__init__(f"no Docker Engine answers at {host} ({reason})", "start an engine, or set DOCKER_HOST")


class DockerEngine:
    """The engine that Docker's environment variables or its current context name."""

    def __init__(self) -> None:
        self._version: str | None = None  # None: negotiate the API version, which takes one more request
        self._pending_creations: dict[object, str] = {}

    @property
    def unconfirmed_calls(self) -> str:
        """The creation requests that the engine has not confirmed, and may still carry out; empty if there are none."""
        return ", ".join(sorted(set(self._pending_creations.values())))

    async def call(
        self,
        description: str,
        work: Callable[[DockerClient], T],
        deadline_s: float = _DEADLINE_S,
        creates: bool = False,
    ) -> T:
        """Return what `work` returns. Raises `EnvironmentFailure` if the engine refuses or does not answer in time.

        `creates`: the call creates something that stays (see `unconfirmed_calls`).

        A cancelled caller still waits a while for the call: a container created after the teardown would stay for ever.
        """

        def call_and_close(client: DockerClient) -> T:
            with closing(client):
                return work(client)

        if not creates:
            return await self.open(description, call_and_close, deadline_s)
        try:
            return await self.open(description, self._track_creation(description, call_and_close), deadline_s)
        except EnvironmentFailure as failure:
            if isinstance(failure.__cause__, TimeoutError):
                # Its thread continues, and may succeed just after the teardown has listed what to remove.
                self._pending_creations[object()] = description
            raise

    def _track_creation(self, description: str, work: Callable[[DockerClient], T]) -> Callable[[DockerClient], T]:
        """Wrap `work` so that it is listed in `unconfirmed_calls` while it runs, and permanently if it times out."""
        from requests.exceptions import Timeout

        def run_tracked(client: DockerClient) -> T:
            call = object()
            self._pending_creations[call] = description
            try:
                created = work(client)
            except Timeout:
                raise
            except BaseException:
                self._pending_creations.pop(call)
                raise
            self._pending_creations.pop(call)
            return created

        return run_tracked

    async def open(self, description: str, make: Callable[[DockerClient], T], deadline_s: float = _DEADLINE_S) -> T:
        """Return the result of `make`, which takes ownership of its client and must close it. Raises as `call` does."""
        from docker.errors import DockerException

        deadline = Deadline(deadline_s, ignore_load)
        try:
            with renew_by_pings(deadline, lambda: self._ping(deadline_s)):
                return await run_in_thread("docker", lambda: make(self._new_client(deadline.bound_s)), deadline)
        except TimeoutError as error:
            raise EnvironmentFailure(f"docker: {description}: no answer within {deadline.missed_s:.0f} s") from error
        except (DockerException, OSError) as error:
            raise EnvironmentFailure(f"docker: {description}: {first_line(error)}") from error

    def _ping(self, timeout_s: float) -> bool:
        from docker.errors import DockerException

        try:
            with closing(self._new_client(timeout_s)) as client:
                return bool(client.ping())
        except (DockerException, OSError):
            return False

    def _new_client(self, timeout_s: float) -> DockerClient:
        client = _connect(max(1, int(timeout_s)), self._version)
        self._version = client.api.api_version
        return client


def _connect(timeout_s: int, version: str | None = None) -> DockerClient:
    """Return a client that speaks that version of the API, by default the engine's own."""
    from docker import from_env
    from docker.errors import InvalidConfigFile

    if mismatch := find_mismatch("docker"):
        raise EngineUnusable(*mismatch)
    version = version or _negotiate_version(timeout_s)
    try:
        client = from_env(version=version, timeout=timeout_s)
    except (InvalidConfigFile, ValueError) as error:  # the SDK decodes all logins, whether or not they are needed
        problem = f"Docker's settings in {find_config_directory()} cannot be read ({first_line(error)})"
        raise EngineUnusable(problem, "correct them, or remove the damaged login from config.json") from error
    client.api.trust_env = False  # REQUESTS_CA_BUNDLE would replace the engine's own CA, and http_proxy divert calls
    return client


def _negotiate_version(timeout_s: int) -> str | None:
    """Return the engine's version of the API. The SDK would ask by itself, but before `trust_env` can be turned off."""
    from docker.constants import MINIMUM_DOCKER_API_VERSION

    with closing(_connect(timeout_s, MINIMUM_DOCKER_API_VERSION)) as client:
        try:
            # As the docker command does. Podman takes seconds for /version, since it asks the package manager.
            ping = client.api.get(f"{client.api.base_url}/_ping", timeout=timeout_s)
        except OSError as error:
            path = _find_socket()
            if isinstance(_find_root_cause(error), PermissionError) and "://" not in path:
                raise EngineUnusable(f"permission denied on Docker's socket {path}", _GROUP_HINT) from error
            raise
        return ping.headers.get("Api-Version") or client.api.version(api_version=False).get("ApiVersion")


def _find_socket() -> str:
    """Return the path of the engine's socket, or the URL of an engine that is reached over a network."""
    return re.sub(r"^(http\+)?unix://", "", find_host() or _DEFAULT_SOCKET)


def find_host() -> str:
    """Return the URL of the engine that `_connect` uses: DOCKER_HOST, or that of the current Docker context."""
    from docker.context import ContextAPI
    from docker.errors import DockerException

    if host := os.environ.get("DOCKER_HOST"):
        return host
    with suppress(DockerException, OSError):
        return str(ContextAPI.kwargs_from_context().get("base_url", ""))
    return ""


def machine_address() -> str:
    """Return the address of the engine's machine, where it publishes ports. Blocks on the resolver.

    Raises `UsageError` if that host has no IPv4 address.
    """
    docker_host = find_host()
    url = urlsplit(docker_host if "://" in docker_host else f"tcp://{docker_host}")
    if url.scheme not in ("tcp", "http", "https", "ssh") or url.hostname in (None, "0.0.0.0", "::1"):
        return LOOPBACK
    try:
        return socket.gethostbyname(str(url.hostname))
    except OSError as error:
        raise UsageError(
            f"{docker_host}: {url.hostname} has no IPv4 address: set DOCKER_HOST to an IPv4 address"
        ) from error


def why_unavailable() -> str | None:
    """Return in one line why no engine can be used, with the next step; None if one answers."""
    try:
        require_usable()
    except ImportError as error:
        return missing_package(error) or str(error)
    except EngineUnusable as error:
        return str(error)
    return None


def require_usable() -> None:
    """Raise `EngineUnusable` unless an engine answers, or ImportError if the SDK is missing."""
    # The folder `docker` of a checkout can be imported too, so the name alone proves nothing.
    from docker.errors import DockerException

    try:
        with closing(_connect(round(scale_to_load(_PROBE_TIMEOUT_S)))) as client:
            client.ping()
    except EngineUnusable:
        raise
    except (DockerException, OSError) as error:
        cause = _find_root_cause(error)
        reason = getattr(cause, "strerror", None) or first_line(cause)
        raise NoAnswer(find_host() or "the default socket", reason) from error


def read_info() -> dict[str, Any]:
    """Return how the engine describes itself; nothing if no engine can be used."""
    try:
        from docker.errors import DockerException
    except ImportError:
        return {}
    try:
        with closing(_connect(round(scale_to_load(_PROBE_TIMEOUT_S)))) as client:
            return dict(client.info())
    except (DockerException, OSError):
        return {}


def engine_identity() -> str | None:
    """Return a string that identifies the engine; None if no engine responds or it has no stable identity.

    The string includes the data directory, because several engines on one machine may share the machine's id. Podman
    has no stable identity: it returns a new id for each request.
    """
    from docker.errors import DockerException

    try:
        with closing(_connect(round(scale_to_load(_PROBE_TIMEOUT_S)))) as client:
            first, second = (client.info() for _ in range(2))
    except (DockerException, OSError):
        return None
    return f"{first['ID']} ({first['DockerRootDir']})" if first["ID"] and first["ID"] == second["ID"] else None


async def require_engine(expected_identity: str | None, host: str | None) -> None:
    """Raise `EnvironmentFailure` unless the engine with that identity answers; `host` was DOCKER_HOST at that time."""
    if (reason := await asyncio.to_thread(why_unavailable)) is not None:
        raise EnvironmentFailure(reason)
    if expected_identity is not None and expected_identity != await asyncio.to_thread(engine_identity):
        remedy = f"set DOCKER_HOST={host}" if host else "unset DOCKER_HOST, and use the Docker context of that run"
        raise EnvironmentFailure(f"it ran on the engine {expected_identity}, but another engine answers: {remedy}")


def _find_root_cause(error: BaseException) -> BaseException:
    """Return the first cause: the SDK wraps a refused connection three times."""
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return error


def first_line(error: BaseException) -> str:
    """Return the first line of what an SDK exception says."""
    explanation = getattr(error, "explanation", None) or str(error) or type(error).__name__
    return str(explanation).strip().splitlines()[0]
