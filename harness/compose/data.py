"""Fill and restore the nodes' data, which `mounts` has moved to `node.data`, and say what is not there."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path, PurePosixPath

from splitbrain.harness.compose import calls
from splitbrain.harness.compose.mounts import Storage, locate_in_source
from splitbrain.harness.compose.project import SECTION
from splitbrain.harness.compose.section import format_list
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.resources import VOLUME
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.safety.escape import short

_INITIAL, _FILLED = f"{VOLUME}/.initial", f"{VOLUME}/.filled"
"""What a node's data was before its first start, and an empty file with the time of that."""


class NodeData:
    """The data of a run's nodes. `agents` has the container of each node's agent."""

    def __init__(self, engine: DockerEngine, run: str, storage: Storage, agents: Mapping[Node, str]) -> None:
        self._engine = engine
        self._run = run
        self._storage = storage
        self._agents = agents
        self._filled: set[Node] = set()

    async def create(self) -> None:
        """Create the directories and the copies that the mounts show."""
        for node, paths in self._storage.data.items():
            await self._run_beside(
                node, "mkdir", "-p", "-m", "777", _root(node), *(self._locate(node, path) for path in paths)
            )
        if copies := self._storage.copies:
            copy = calls.Copy([("bind", path) for path in copies], {".": f"{VOLUME}/{calls.COPIES}"})
            await self._copy(next(iter(self._agents)), copy)

    async def fill(self, node: Node, container: str) -> None:
        """Just before the node's first start, complete its data and save that."""
        storage = self._storage
        sources = []
        targets = dict[str, str]()
        for path, mount in storage.origins.get(node, {}).items():
            is_volume = mount["type"] == "volume"
            if not is_volume or mount["source"] in storage.model["volumes"]:  # else no service has it any longer
                targets[f"{len(targets)}/{locate_in_source(mount, path)}"] = self._locate(node, path)
                sources.append((mount["type"], f"{self._run}_{mount['source']}" if is_volume else mount["source"]))
        if sources:
            await self._copy(node, calls.Copy(sources, targets))
        listed = [self._locate(node, path) for path in storage.listed if path in storage.data[node]]
        if listed and (user := await self._engine.call("look up a user", partial(calls.find_user, name=container))):
            # The node would have created such a directory itself, and some programs insist on owning it.
            owned = ("-exec", "chown", str(user), "{}", ";", "-exec", "chmod", "700", "{}", ";")
            await self._run_beside(
                node, "find", *listed, "-maxdepth", "0", "-empty", "-uid", "0", "-perm", "777", *owned
            )
        await self._run_beside(node, "sh", "-c", f'cp -aT "$0" {_INITIAL} && touch {_FILLED}', _root(node))
        self._filled.add(node)

    async def restore(self, node: Node) -> None:
        """Put back what the node's volumes held before its first start."""
        await self._run_beside(node, "cp", "-aT", _INITIAL, _root(node))

    def find_obstacle(self) -> str | None:
        """Return why faults cannot reach the data of every node; None if they can."""
        if not (bare := [node for node, paths in self._storage.data.items() if not paths]):
            return None
        if self._storage.listed and self._storage.separates:
            return f"in {bare[0]}, all of `data` is a tmpfs or is read-only: remove that mount"
        hint = f"if it stores data, `splitbrain try` prints the line `data` for {SECTION}; if not, leave the fault out"
        return f"{bare[0]} has no volume that only it uses: {hint}"

    async def find_sharing(self) -> str | None:
        """Describe a sign that the nodes need to see each other's files in a directory of which each has a copy."""
        for paths in self._storage.shared.values() if self._filled == self._agents.keys() else ():
            changes = dict(zip(paths, await gather_all(map(self._list_changes, paths, paths.values())), strict=True))
            writers = Counter(name for names in changes.values() for name in names if not name.endswith("/"))
            signs = [f"several nodes write {short(name)}" for name, count in writers.items() if count > 1]
            whole = [node for node, path in paths.items() if self._storage.origins[node][path]["target"] == path]
            signs += [f"{node} writes nothing" for node in whole if writers and not changes[node]]
            if signs:
                problem = f"each node got its own copy of {min(paths.values())}, but they may share it: {signs[0]}"
                return f"{problem}; in `data`, list only the subdirectories that belong to one node"
        return None

    async def advise(self, stray: Mapping[Node, Sequence[str]], containers: Mapping[Node, str]) -> str | None:
        """See `Deployment.advise_data`."""
        storage = self._storage
        outside = dict[Node, list[str]]()
        (project, *listed) = self._storage.copied
        for node in [node for node, files in stray.items() if files]:
            added = await self._engine.call("compare a container", partial(calls.list_added, name=containers[node]))
            outside[node] = sorted({self._choose_directory(node, PurePosixPath(file), added) for file in stray[node]})
        if loose := [node for node, directories in outside.items() if {"/", VOLUME} & {*directories}]:
            return f"{loose[0]} keeps data in {short(stray[loose[0]][0])}, where no volume can be; move it"
        if outside:
            node = min(outside)
            directories = [path for paths in outside.values() for path in paths]
            problem = f"{node} keeps data in {short(', '.join(outside[node]))}, which no power failure reaches"
            if needed := {source for path in directories if (source := self._find_content(node, path))}:
                copied = format_list(os.path.relpath(path, project) for path in sorted({*needed, *listed}))
                problem += f"; if the nodes need the files that are there now, add copied: {copied}"
        elif bare := [node for node, paths in storage.data.items() if not paths]:
            directories = [path for paths in storage.data.values() for path in paths][:1]
            if not directories or storage.listed:
                return f"{bare[0]} has no volume, and was not seen to store data, so leave out disk faults"
            problem = f"{bare[0]} stores no data, but disk faults need a directory in every node"
        else:
            return None
        return f"{problem}; add this line to {SECTION}: data: {format_list(sorted({*storage.listed, *directories}))}"

    def _choose_directory(self, node: Node, file: PurePosixPath, added: Sequence[str]) -> str:
        """Return the outermost directory that the node has created for the file, or else that of the file."""
        if (mount := self._storage.find_mount(node, str(file))) is None:
            return next((str(parent) for parent in reversed(file.parents) if str(parent) in added), str(file.parent))
        first, *rest = file.relative_to(mount["target"]).parts or ("",)
        original = self._storage.find_original(mount)
        has_project = original is not None and self._storage.copied[0].is_relative_to(original)
        return str(PurePosixPath(mount["target"], first if rest and has_project else ""))

    def _find_content(self, node: Node, path: str) -> Path | None:
        """Return the team's directory at this path, if it has files that the node would no longer get as `data`."""
        mount = self._storage.find_mount(node, path)
        original = self._storage.find_original(mount) if mount and mount["target"] == path else None
        return original if original and original not in self._storage.copied and any(original.glob("*")) else None

    async def _list_changes(self, node: Node, path: str) -> list[str]:
        """Return what the node has created or changed there. The names of directories end with a slash."""
        formats = ("(", "-type", "d", "-printf", "%P/\\n", "-o", "-printf", "%P\\n", ")")
        find = ("find", self._locate(node, path), "-ignore_readdir_race", "-mindepth", "1", "-newer", _FILLED, *formats)
        return (await self._run_beside(node, *find)).splitlines()

    def _locate(self, node: Node, path: str) -> str:
        """Return where the agent sees the directory that is at this path in the node's container."""
        return f"{_root(node)}/{self._storage.data[node][path]}"

    async def _copy(self, node: Node, copy: calls.Copy) -> None:
        work = partial(calls.copy_paths, agent=self._agents[node], copy=copy)
        await self._engine.call("copy the mounts", work, calls.COPY_TIMEOUT_S + ENGINE_DEADLINE_S, creates=True)

    async def _run_beside(self, node: Node, *command: str) -> str:
        """Run a command in the container of the node's agent, outside the launcher, and return its output."""
        work = partial(calls.run_in_container, name=self._agents[node], command=command)
        return await self._engine.call(f"run {command[0]} for {node}", work, calls.COPY_TIMEOUT_S)


def _root(node: Node) -> str:
    return f"{VOLUME}/{node}/data"
