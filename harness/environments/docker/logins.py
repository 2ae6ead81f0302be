"""Docker's logins to registries. A step gets only the logins of the registries that it needs.

Left alone, the SDK and Compose run every credential helper for every build, and fail if any helper fails.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from splitbrain.harness.agent.deadline import run_patiently
from splitbrain.harness.environments.temporary import scratch_directory
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.proxies import read_user_variables
from splitbrain.harness.safety.escape import short

if TYPE_CHECKING:
    from docker import DockerClient

_CONFIG_FILE = "config.json"
_HELPER_TIMEOUT_S = 60.0
_NO_LOGIN = "credentials not found in native keychain"
"""What a credential helper prints if it has no login for a registry."""
_PLACEHOLDER: dict[str, Any] = {"none.invalid": {}}
"""Without any entry in `auths`, the SDK reads the user's file after all, and Compose looks for a default helper."""


class LoginFailure(EnvironmentFailure):
    """A credential helper has failed."""

    def __init__(self, registry: str, program: str, problem: str) -> None:
        super().__init__(f"the login to {registry} failed ({program}: {short(problem, 200)}): log in again")


class _HelperReply(msgspec.Struct, rename="pascal"):
    username: str
    secret: str


def find_config_directory() -> Path:
    return Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")).absolute()


def find_login(image: str) -> dict[str, str]:
    """Return the login for the image's registry, as the engine takes it; empty if there is none. Blocks.

    Raises `LoginFailure`.
    """
    from docker import auth

    registry = _find_registry(image)
    config = auth.load_config()
    helper = config.get_credential_store(registry)
    login = _ask_helper(helper, registry) if helper else None
    return dict(login or auth.resolve_authconfig({"auths": config.auths}, registry) or {})


def _ask_helper(helper: str, registry: str) -> dict[str, str] | None:
    """Return the helper's login, if it has one. The SDK would wait for ever, and crash on a malformed reply."""
    from docker.auth import TOKEN_USERNAME

    program = f"docker-credential-{helper}"
    server = _name_server(registry)
    read_end, write_end = os.pipe()
    with open(read_end, "rb") as request:
        with open(write_end, "wb") as pipe:
            pipe.write(server.encode())
        try:
            options: dict[str, Any] = {"stdin": request, "env": read_user_variables(), "errors": "replace"}
            done = run_patiently([program, "get"], _HELPER_TIMEOUT_S, **options)
        except OSError as error:
            raise LoginFailure(registry, program, str(error.strerror)) from error
        except subprocess.TimeoutExpired as error:
            raise LoginFailure(registry, program, f"no answer within {error.timeout:.0f} s") from error

    if done.returncode != 0:
        if _NO_LOGIN in done.stdout:
            return None
        printed = " ".join(f"{done.stdout} {done.stderr}".split())
        raise LoginFailure(registry, program, printed or f"exit status {done.returncode}")
    try:
        reply = msgspec.json.decode(done.stdout, type=_HelperReply)
    except msgspec.DecodeError:  # the reply is not quoted, because it may have the password
        raise LoginFailure(registry, program, "its reply is not a login") from None
    if reply.username == TOKEN_USERNAME:
        return {"ServerAddress": server, "IdentityToken": reply.secret}
    return {"ServerAddress": server, "Username": reply.username, "Password": reply.secret} if reply.secret else None


def forget_logins(client: DockerClient) -> None:
    """Keep the client from looking up or sending any login."""
    with scratch_directory() as directory:
        file = directory / _CONFIG_FILE
        file.write_text(json.dumps({"auths": _PLACEHOLDER}), encoding="utf-8")
        client.api.reload_config(str(file))


@contextmanager
def restrict_config(images: Collection[str], has_proxies: bool) -> Iterator[Path]:
    """Yield a directory for DOCKER_CONFIG that is like the user's, but has only the logins for these images.

    Without `has_proxies`, it also lacks the proxies, which Compose would give to every container.
    """
    original = find_config_directory()
    config = _select_logins(_read_config(original / _CONFIG_FILE), {_find_registry(image) for image in images})
    if not has_proxies:
        config.pop("proxies", None)
    with scratch_directory() as directory:  # only this user can enter it
        for entry in original.glob("*"):  # such as contexts, certificates and plugins
            if entry.name != _CONFIG_FILE:
                (directory / entry.name).symlink_to(entry)
        (directory / _CONFIG_FILE).write_text(json.dumps(config), encoding="utf-8")
        yield directory


def _read_config(file: Path) -> dict[str, Any]:
    """Return the settings in the file. Like the docker command, ignore a file that cannot be read."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, Any])
    except (OSError, msgspec.DecodeError):
        return {}


def _select_logins(config: dict[str, Any], registries: Collection[str]) -> dict[str, Any]:
    """Return the settings with the logins of these registries only."""
    from docker.auth import resolve_index_name

    auths = {key: entry for key, entry in (config.get("auths") or {}).items() if resolve_index_name(key) in registries}
    # The default helper would be asked for all of its logins, so each registry names its helper instead.
    helpers = {}
    for server in map(_name_server, registries):
        if helper := (config.get("credHelpers") or {}).get(server) or config.get("credsStore"):
            helpers[server] = helper
    others = {key: value for key, value in config.items() if key != "credsStore"}
    return {**others, "auths": auths or _PLACEHOLDER, "credHelpers": helpers}


def _find_registry(image: str) -> str:
    from docker.auth import resolve_index_name, split_repo_name

    registry, _ = split_repo_name(image)
    return str(resolve_index_name(registry))


def _name_server(registry: str) -> str:
    """Return the name under which helpers know the registry. Docker Hub's is a URL."""
    from docker.auth import INDEX_NAME, INDEX_URL

    return str(INDEX_URL) if registry == INDEX_NAME else registry
