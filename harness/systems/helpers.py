"""Helpers: the services that the nodes use but that are not under test, such as the database that holds their state."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, runtime_checkable

import msgspec

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.safety.escape import short

_NAME = r"[A-Za-z][A-Za-z0-9_-]{0,39}"
"""A name appears in `--nemesis`, in points, and in the names of directories and containers."""
_NODE_NAME = r"n\d+"
_EXAMPLE = '{"db": Helper(["redis-server", "--protected-mode", "no"], port=6379)}'


class Helper(msgspec.Struct, frozen=True):
    """A service that the nodes use, such as an object store. List it in the adapter's attribute `helpers`.

    A helper has its own address and its own directory, which contains the directory `data`. Its commands start in
    that directory. Nodes find the helper in `node.helpers`.

    - `command` runs the helper in the foreground. It may also be a function that takes the helper's `NodeLocation`
      and returns the command.
    - `port` is the TCP port on which the helper listens.
    - `setup_commands` run once, before `command`. A string is a shell command line.
    - `ready_command` succeeds once the helper can serve requests. Without it, an open port is enough.
    - `variables` and `files` are the helper's environment variables, and the files in its directory.
    - `image` is the helper's container image in `--env docker`. There, `command` holds the arguments of the image's
      entry point. Without an image, the helper runs in a container with the adapter's `packages`.

    Helpers start before the nodes, and must listen on all addresses. A helper gets no clients, no audit and no disk or
    clock faults, and its log goes to the run's directory `helper-logs`. If a helper exits by itself, the run ends, and
    the verdict is unknown.
    """

    command: Sequence[str] | Callable[[NodeLocation], Sequence[str]]
    port: int
    setup_commands: Sequence[Sequence[str]] = ()
    ready_command: Sequence[str] = ()
    variables: Mapping[str, str] = {}
    files: Mapping[str, str] = {}
    image: str | None = None


@runtime_checkable
class HasHelperServices(Protocol):
    """An adapter whose helpers are the services of a deployment. This is not a public interface."""

    @classmethod
    def _list_helper_services(cls, only_separable: bool) -> Sequence[str]: ...


def find_helpers(system: object) -> Mapping[str, Helper]:
    """Return the helpers of an adapter or of its class."""
    return getattr(system if isinstance(system, type) else type(system), "helpers", {})


def list_helper_names(system: type[object], only_separable: bool = False) -> Sequence[str]:
    """Return the helpers at which faults can aim. With `only_separable`, leave out those that must stay reachable."""
    if isinstance(system, HasHelperServices):
        return system._list_helper_services(only_separable)
    return list(find_helpers(system))


def validate_helpers(system: str, helpers: object) -> None:
    """Raise `UsageError` if the attribute `helpers` is malformed."""
    if not isinstance(helpers, Mapping) or not all(isinstance(helper, Helper) for helper in helpers.values()):
        raise UsageError(f"--system {system}: helpers must map each name to a Helper, as in {_EXAMPLE}")
    for name, helper in helpers.items():
        if problem := _find_problem(name, helper):
            raise UsageError(f"--system {system}: helpers[{short(repr(name))}]: {problem}")


def read_command(system: str, helper: Helper, location: NodeLocation) -> list[str]:
    """Return the command of the helper at this location. Raises `UsageError`."""
    where = f"--system {system}: helpers[{location.name!r}]: `command`"
    try:
        command = helper.command(location) if callable(helper.command) else helper.command
    except Exception as error:
        raise UsageError(f"{where} raised {type(error).__name__}: {short(str(error))}") from error
    if not _is_words(command) or not (command or helper.image):
        raise UsageError(f"{where} must be a list of strings, not {short(repr(command))}")
    return list(command)


def _find_problem(name: object, helper: Helper) -> str | None:
    if not isinstance(name, str) or not re.fullmatch(_NAME, name):
        return "a name must begin with a letter, and have up to 40 letters, digits, _ and -"
    if re.fullmatch(_NODE_NAME, name):
        return "that is the name of a node; choose another"
    if not callable(helper.command) and not _is_words(helper.command):
        return f"`command` must be a list of strings, not {short(repr(helper.command))}"
    if type(helper.port) is not int or not 0 < helper.port <= 65_535:
        return f"`port` must be a number from 1 to 65535, not {short(repr(helper.port))}"
    if not isinstance(helper.setup_commands, list | tuple) or not all(map(_is_command, helper.setup_commands)):
        return '`setup_commands` must be a list of commands, such as [["initdb", "data"]]'
    if helper.ready_command and not _is_command(helper.ready_command):
        return '`ready_command` must be a command, such as ["pg_isready"]'
    for field in ("variables", "files"):
        pairs = getattr(helper, field)
        if not isinstance(pairs, Mapping) or not _is_words([*pairs, *pairs.values()]):
            return f"`{field}` must map strings to strings"
    return None


def _is_words(command: object) -> bool:
    return isinstance(command, list | tuple) and all(isinstance(word, str) for word in command)


def _is_command(command: object) -> bool:
    return bool(command) and (isinstance(command, str) or _is_words(command))
