"""A node that consists of several roles, each with a process tree of its own."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from .measurement_types import ProcessExit
from .node_process import NodeProcess, NodeTree
from .procfs import ProcessState

ROLES_DIRECTORY = ".roles"
"""The directory, in that of the node, with a directory for the pid files and exit statuses of each role."""


class RoleTrees(NodeProcess):
    """All processes of the node in `directory`. It counts as running as long as any role does."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory / "node.pid")  # never written; its name appears in error messages
        self._root = directory / ROLES_DIRECTORY
        self.roles = {path.name: NodeTree(path) for path in sorted(self._root.glob("*"))}

    def add_role(self, role: str) -> NodeTree:
        """Return the tree of the role, creating its directory if the role is new."""
        if role not in self.roles:
            (self._root / role).mkdir(parents=True, exist_ok=True)
            self.roles = dict(sorted({**self.roles, role: NodeTree(self._root / role)}.items()))
        return self.roles[role]

    def state(self) -> ProcessState | None:
        """Return the state of the command of the first role that is running."""
        return next(filter(None, (tree.state() for tree in self.roles.values())), None)

    def tree(self) -> list[ProcessState]:
        return [process for tree in self.roles.values() for process in tree.tree()]

    def record_listeners(self, pids: Iterable[int]) -> None:
        listening = set(pids)
        for tree in self.roles.values():
            tree.record_listeners(listening & {process.pid for process in tree.tree()})

    def record_intended_exit(self) -> None:
        for tree in self.roles.values():
            tree.record_intended_exit()

    def wait_for_exit_records(self, deadline_s: float) -> None:
        for tree in self.roles.values():
            tree.wait_for_exit_records(deadline_s)

    def has_exited_unexpectedly(self) -> bool:
        return any(tree.has_exited_unexpectedly() for tree in self.roles.values())

    def unexpected_exits(self) -> list[ProcessExit]:
        return [ending._replace(role=role) for role, tree in self.roles.items() for ending in tree.unexpected_exits()]

    def _exit_statuses(self) -> Iterable[tuple[int, int]]:
        return ()  # the roles keep their own
