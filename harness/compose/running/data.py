"""Fill and restore the nodes' data, which `mounts` has moved to `node.data`, and say why faults cannot reach it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from functools import partial

from splitbrain.harness.compose.model.mounts import Storage, locate_in_source
from splitbrain.harness.compose.model.project import SECTION
from splitbrain.harness.compose.running import calls
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.resources import VOLUME
from splitbrain.harness.environments.docker.whole_containers import ENGINE_DEADLINE_S
from splitbrain.harness.environments.real.tasks import gather_all
from splitbrain.harness.safety.escape import short

_INITIAL = f"{VOLUME}/.initial"
"""A copy of a node's data from before its first start."""
FILLED = f"{VOLUME}/.filled"
"""An empty file, whose time is that of the copy. Anything newer was written by the node."""
OWN_VOLUME_HINT = "if each node is meant to have its own, as on separate hosts, give each its own volume in `volumes`"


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
            directories = [self._locate(node, path) for path in paths]
            await self._run_beside(node, "mkdir", "-p", "-m", "777", _root(node), *directories)
        if copies := self._storage.copies:
            copy = calls.Copy([("bind", path) for path in copies], {".": f"{VOLUME}/{calls.COPIES}"})
            first_node = next(iter(self._agents))  # its agent's volume has the copies for all services
            await self._copy(first_node, copy)

    async def fill(self, node: Node, container: str) -> None:
        """Before the node's first start, complete its data, and save a copy for `restore`. Each call replaces that."""
        if node not in self._filled:
            await self._copy_origins(node)
            await self._hand_over_empty_directories(node, container)
        await self._run_beside(node, "sh", "-c", f'cp -aT "$0" {_INITIAL} && touch {FILLED}', _root(node))
        self._filled.add(node)

    async def _copy_origins(self, node: Node) -> None:
        """Fill the node's own copies of directories from the mounts that they were part of."""
        sources = []
        targets: dict[str, str] = {}
        for path, mount in self._storage.origins.get(node, {}).items():
            source = mount["source"]
            if mount["type"] == "volume":
                if source not in self._storage.model["volumes"]:  # no service mounts it any longer
                    continue
                source = f"{self._run}_{source}"  # as Compose names it
            sources.append((mount["type"], source))
            index = len(sources) - 1
            targets[f"{index}/{locate_in_source(mount, path)}"] = self._locate(node, path)
        if sources:
            await self._copy(node, calls.Copy(sources, targets))

    async def _hand_over_empty_directories(self, node: Node, container: str) -> None:
        """Give the container's user those directories in `data` that are still as `create` made them.

        The node would have created such a directory itself, and some programs insist on owning it.
        """
        listed = [self._locate(node, path) for path in self._storage.listed if path in self._storage.data[node]]
        if not listed:
            return
        user = await self._engine.call("look up a user", partial(calls.find_user, name=container))
        if user == 0:
            return
        is_untouched = ("-maxdepth", "0", "-empty", "-uid", "0", "-perm", "777")
        hand_over = ("-exec", "chown", str(user), "{}", ";", "-exec", "chmod", "700", "{}", ";")
        await self._run_beside(node, "find", *listed, *is_untouched, *hand_over)

    async def restore(self, node: Node) -> None:
        """Put back what the node's volumes held before its first start."""
        await self._run_beside(node, "cp", "-aT", _INITIAL, _root(node))

    def find_obstacle(self) -> str | None:
        """Return why faults cannot reach the data of every node; None if they can."""
        node = self.find_node_without_data()
        if node is None:
            return None
        if self._storage.listed and self._storage.separates:
            return f"in {node}, all of `data` is a tmpfs or is read-only: remove that mount"
        hint = f"if it stores data, `splitbrain try` prints the line `data` for {SECTION}; if not, leave the fault out"
        return f"{node} has no volume that only it uses: {hint}"

    def find_node_without_data(self) -> Node | None:
        for node, paths in self._storage.data.items():
            if not paths:
                return node
        return None

    async def find_sharing(self) -> str | None:
        """Describe a sign that the nodes need to see each other's files in a directory of which each has a copy."""
        if self._filled != self._agents.keys():
            return None
        for paths in self._storage.shared.values():
            if sign := await self._find_sign_of_sharing(paths):
                problem = f"each node got its own copy of {min(paths.values())}, but they may share it: {sign}"
                otherwise = "list in `data` only the subdirectories that belong to one node"
                return f"{problem}; {OWN_VOLUME_HINT}; otherwise {otherwise}"
        return None

    async def _find_sign_of_sharing(self, paths: Mapping[Node, str]) -> str | None:
        """Compare what the nodes have written to their copies of one directory, which they have at these paths."""
        changes = await gather_all(self._list_changes(node, path) for node, path in paths.items())
        writer_counts = Counter(name for names in changes for name in names if not name.endswith("/"))
        if not writer_counts:
            return None
        for name, count in writer_counts.items():
            if count > 1:
                return f"several nodes write {short(name)}"

        # A node that mounts the directory and writes nothing there may expect to read the files of the others.
        for (node, path), names in zip(paths.items(), changes, strict=True):
            is_whole_mount = self._storage.origins[node][path]["target"] == path
            if is_whole_mount and not names:
                return f"{node} writes nothing"
        return None

    async def _list_changes(self, node: Node, path: str) -> list[str]:
        """Return what the node has created or changed there. The names of directories end with a slash."""
        formats = ("(", "-type", "d", "-printf", "%P/\\n", "-o", "-printf", "%P\\n", ")")
        find = ("find", self._locate(node, path), "-ignore_readdir_race", "-mindepth", "1", "-newer", FILLED, *formats)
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
