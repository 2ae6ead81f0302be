"""Identify what a run tests: the program on its nodes, and the version by which a gate tells systems apart.

The runs of a campaign differ in their addresses, paths, number of nodes, tuning and seed, and must have the same
version. So the version never depends on the files of the run itself, but on the files of a fixed, imaginary cluster.
The adapter describes that cluster in a child process, because it may remember what it is asked.
"""

from __future__ import annotations

import os
import re
import selectors
import shutil
import signal
import sys
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from hashlib import file_digest, sha256
from inspect import getfile
from itertools import chain
from modulefinder import ModuleFinder
from pathlib import Path, PurePosixPath
from typing import Any, ClassVar

import msgspec

from splitbrain.harness.errors import needs_linux
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.nodes.runtime import Connections, Node
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.description import describe_nodes

_DATA_SUFFIXES = (".cfg", ".cnf", ".conf", ".crt", ".env", ".ini", ".json", ".key", ".pem", ".properties", ".toml",
                  ".txt", ".xml", ".yaml", ".yml")  # fmt: skip
"""Such files are not programs, and may hold a secret or a time that differs in every run."""

_PREFIX = (r"-.*|\w+=.*|\d+|(.*/)?(python[\d.]*|java)|(/usr)?(/bin/)?((ba|da|z)?sh|node|ruby|perl|dotnet|env|exec|nice"
           r"|nohup|setsid|stdbuf|sudo|taskset|timeout|chmod|mkdir|rm|sleep)")  # fmt: skip
"""Words before a command's program, such as all but the last in `env TZ=UTC timeout 5 /usr/bin/python3 -u kv.py`.

Interpreters and utilities are not tested, and may differ between machines.
"""

_CLUSTER_SIZES = (3, 5, 1)
"""The first size that the adapter accepts is used."""

_QUERY_TIMEOUT_S = 10.0
_INSPECTION_TIMEOUT_S = 60.0


class Program(msgspec.Struct, frozen=True):
    """The program that a node runs."""

    version: str
    """The version that the running node reports."""
    path: str = ""
    """The path of the program. It is empty if the path is not known."""

    def __str__(self) -> str:
        return f"{self.path}, version {self.version}" if self.path else f"version {self.version}"


class InstalledSystem(System, ABC):
    """An adapter for a program that the nodes' machines provide, in whichever version they have."""

    program_name: ClassVar[str]
    """The name of the program's file."""

    @abstractmethod
    def query_version(self, node: NodeLocation) -> str:
        """Ask the running node for its version."""

    def locate_program(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> str:
        """Return the path of the program in the node's `command`; an empty string if that does not name it."""
        for word in re.split(r"[\s:]", " ".join(self.command(node, nodes))):
            if PurePosixPath(word).name == self.program_name:
                return word if "/" in word else node.run(["sh", "-c", 'command -v "$0"', word]).stdout.strip()
        return ""


async def find_programs(environment: Connections, system: System, is_formed: bool) -> dict[Node, Program]:
    """Return the program of each node that tells its version. The cluster must be healthy.

    `is_formed` says that others have started the cluster, and not the adapter's `command`.
    """
    if not isinstance(system, InstalledSystem):
        return {}
    from splitbrain.harness.clients.threads import in_client_thread  # simulated runs need no threads

    locations = {node: environment.location(node) for node in environment.nodes}
    runs_command = not (is_formed or system.service or system.image)

    def inspect(node: NodeLocation) -> Program:
        path = system.locate_program(node, list(locations.values())) if runs_command else ""
        return Program(system.query_version(node), path)

    async def find(node: Node) -> Program | None:
        with suppress(Exception):  # a subclass may need TLS or a password
            return await in_client_thread(lambda: inspect(locations[node]), _QUERY_TIMEOUT_S)
        return None

    programs = await environment.on_all(environment.nodes, find)
    return {node: program for node, program in programs.items() if program}


def describe_programs(programs: Mapping[Node, Program]) -> list[str]:
    """Return a line for each distinct program, with its nodes unless all have the same."""
    nodes: dict[Program, list[Node]] = {}
    for node, program in programs.items():
        nodes.setdefault(program, []).append(node)
    return [f"{program} on {', '.join(group)}" if len(nodes) > 1 else str(program) for program, group in nodes.items()]


class SystemVersion:
    """The version of the system with this name. Create it before the nodes start, since it reads their programs.

    For a built-in system that is the version of its program. For an adapter without a `version`, it is the version of
    its code, followed by `+` and a checksum of its programs and images if it has any.
    """

    def __init__(self, name: str, system: System) -> None:
        cls = type(system)
        # `System` gives `version` no default, which would hide an attribute of that name in an adapter's other bases.
        version = getattr(cls, "version", None)
        self.declared = version if isinstance(version, str) else ""
        self._code = "" if self.declared or name in SYSTEMS else SYSTEMS.version_of(name)
        self._files = ""
        self._commands = ""
        self._has_one_image = True
        self._deployment = system.describe_deployment()
        if self._code and not needs_linux():
            with suppress(msgspec.DecodeError):  # the child died
                answer = _call_in_child(lambda: msgspec.json.encode(_inspect_adapter(cls)))
                self._files, self._commands, self._has_one_image = msgspec.json.decode(answer)

    def describe(self, programs: Mapping[Node, Program], image_ids: Sequence[str]) -> str:
        """Return the version, given what the nodes turned out to run. With an image, they run no program from here."""
        versions = sorted({program.version for program in programs.values()})
        if not self._code:
            return self.declared or " and ".join(versions)
        checksums = [self._files] if image_ids else [self._files, self._commands]
        parts = [*versions, *filter(None, [*checksums, self._deployment])]
        if self._has_one_image:  # if the tuning chooses the image, a run knows only one
            parts += image_ids
        return f"{self._code}+{_compute_checksum(parts)}" if parts else self._code


def _compute_checksum(value: object) -> str:
    return sha256(repr(value).encode()).hexdigest()[:8] if value else ""


def _call_in_child(function: Callable[[], bytes]) -> bytes:
    """Return the function's short result, or nothing if it fails. Its effects on memory and its processes vanish."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        try:
            os.setsid()
            for descriptor in (1, 2):
                os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)
            os.write(writer, function())
        finally:
            os._exit(0)
    os.close(writer)
    try:
        with selectors.DefaultSelector() as selector:
            selector.register(reader, selectors.EVENT_READ)
            return os.read(reader, 4096) if selector.select(_INSPECTION_TIMEOUT_S) else b""
    finally:
        os.close(reader)
        for kill in (os.kill, os.killpg):
            with suppress(ProcessLookupError):
                kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


def _inspect_adapter(cls: type[System]) -> tuple[str, str, bool]:
    """Return checksums of the programs in `files` and in the commands, and whether any tuning gives the same image."""
    # Whatever differs between two identical calls is random.
    texts, paths = list_programs(cls)
    texts_again, paths_again = list_programs(cls)
    files = texts & texts_again
    digests = {*digest_files(paths).values()}
    if paths_again != paths:
        digests &= {*digest_files(paths_again).values()}
    images = {(system.image, system.upgrade_image) for system in _create_variants(cls)}
    return _compute_checksum(sorted(files)), _compute_checksum(sorted(digests)), len(images) < 2


def _create_variants(cls: type[System]) -> Iterator[System]:
    """Yield an adapter with the default settings, and one for each other value of a setting."""
    changes = [{name: value} for name, values in cls.settings.items() for value in values[1:]]
    for tuning in [{}, *changes]:
        with suppress(Exception):  # the adapter may refuse a setting, and no run will then have it
            yield cls(mutant=None, clock_base="monotonic", tuning=tuning)


def list_programs(cls: type[System]) -> tuple[set[tuple[str, str]], set[str]]:
    """Return an imaginary cluster's programs: names and texts in `files`, without local paths, and commands' paths."""
    texts = set[tuple[str, str]]()
    paths = set[str]()
    with tempfile.TemporaryDirectory(prefix="splitbrain-") as root:  # `files` might write to a node's directory
        places = {root, str(Path.cwd()), str(Path(getfile(cls)).resolve().parent), sys.executable} - {"/"}
        local = "|".join(map(re.escape, sorted(places, key=len, reverse=True)))
        for system in _create_variants(cls):
            files = [(name, str(text)) for answer in _ask(system, "files", root) for name, text in answer.items()]
            texts |= {(name, re.sub(local, "", text)) for name, text in files if not name.endswith(_DATA_SUFFIXES)}
            search_path = next((answer.get("PATH") for answer in _ask(system, "variables", root)), None)
            for command in _list_commands(system, root):
                paths.update(find_program_files(command, f"{root}/n1", search_path))
    return texts, paths


def _list_commands(system: System, root: str) -> Iterator[Sequence[object]]:
    """Yield the commands of all nodes and roles, before and after an upgrade."""
    answers = [_ask(system, method, root) for method in ("command", "role_commands", "upgrade_command")]
    for answer in chain(*answers):
        if isinstance(answer, Mapping):
            yield from answer.values()
        else:
            yield answer


def _ask(system: System, method: str, root: str) -> list[Any]:
    """Return the method's non-empty answers for the nodes of the first imaginary cluster that it accepts."""
    for size in _CLUSTER_SIZES:
        names = [f"n{number}" for number in range(1, size + 1)]
        nodes = describe_nodes(system, names, root)
        with suppress(Exception):
            answers = (node.ask(method) for node in nodes)
            return [answer for answer in answers if answer]
    return []


def find_program_files(command: Sequence[object], directory: str, search_path: str | None = None) -> Iterator[str]:
    """Yield the paths of the programs that a command names. Its other files are left out: a run may write to them."""
    for line in re.split(r"[;&|\n]", "\0".join(map(str, command))):  # an argument may be a script for a shell
        words = [word for word in _split_words(line.split("\0")) if not re.fullmatch(_PREFIX, word)]
        for position, word in enumerate(words):
            path = os.path.join(directory, word)
            is_code = word.endswith((".py", ".sh", ".jar", ".js", ".so"))
            is_program = position == 0 or is_code or (shutil.which(path) and not word.endswith(_DATA_SUFFIXES))
            if not is_program:
                continue
            if "/" in word or os.path.isfile(path):
                yield path
            else:
                yield shutil.which(word, path=search_path) or ""


def _split_words(arguments: Iterable[str]) -> Iterator[str]:
    """Split the arguments that are not files. `A=x:y java 'a.jar:b.jar'` has `A=x:y`, `java`, `a.jar` and `b.jar`."""
    for argument in arguments:
        if os.path.isfile(argument):
            yield argument
        else:
            yield from re.findall(r"""\w+=\S*|[^\s:'"]+""", argument)


def digest_files(paths: Iterable[str]) -> dict[str, str]:
    """Return a checksum of each readable file, and of the modules beside a Python file that it imports, even lazily."""
    digests = {}
    for path in filter(os.path.isfile, paths):
        finder = ModuleFinder([os.path.dirname(path)])
        with suppress(Exception):  # it is not Python
            finder.run_script(path if path.endswith(".py") else "")
        imported = {vars(module)["__file__"] or "" for module in finder.modules.values()}
        for name in {path, *imported}:
            with suppress(OSError), open(name, "rb") as file:
                digests[name] = file_digest(file, sha256).hexdigest()
    return digests
