"""Guess where nodes keep their data from what they have written while they started, before any client has used them.

With a client, there is better evidence: data is what a node reads back after a restart (`agent.stray_data`).
"""

from __future__ import annotations

import posixpath
import re
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path, PurePosixPath

from splitbrain.harness.compose.model.jobs import join_command
from splitbrain.harness.compose.model.mounts import Storage, locate_in_source
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.docker.resources import VOLUME
from splitbrain.harness.environments.stray_data import WrittenFiles

_DATA_PATH = r"(?i)^/var/lib/|data|stor(e|age)|state|journal|raft|snap|sqlite|db\b|\bwal\b|\d{6}\.log$"
"""A path that suggests data, such as /var/lib/kv, /app/raft.log or /tmp/topic/000000.log."""
_NOT_DATA = (
    r"(?i)^/etc/|^/\.dockerenv$|/\.?cache/|/\.?conf(ig)?/|/node_modules/|^/var/lib/(apt|dpkg|rpm)/"
    r"|\.(ya?ml|toml|ini|cnf|xml|properties|env|sh|so|jar|pem|crt|key)$"
)
"""What entry points generate, install or unpack, such as /etc/hosts or /opt/kv/config/keystore."""
_DIAGNOSTICS = r"(?i)/logs?/|\.(log|out|err)(\.\w+)?$"
"""A file such as /opt/kv/logs/gc or /app/server.log.1 is for people, unless its path suggests data."""


def list_named_paths(service: Model, image: Model) -> list[str]:
    """Return the paths in the settings of a service and of its image that suggest data."""
    config = image["Config"]
    texts = [join_command(service), service.get("working_dir") or config.get("WorkingDir") or ""]
    texts += filter(None, service.get("environment", {}).values())
    texts += config.get("Cmd") or ()
    paths = re.findall(r"(?<![\w/:.])/[\w./-]+", " ".join(texts))
    return sorted({posixpath.normpath(path) for path in paths if re.search(_DATA_PATH, path)})


def select_data(node: Node, written: WrittenFiles, storage: Storage) -> list[str]:
    """Return the files outside the node's own volumes that seem to be its data."""
    has_volume = bool(storage.data[node])
    files = []
    for path in written.changed:
        suggests_data = re.search(_DATA_PATH, path) is not None
        if not _may_be_data(node, path, storage) or (re.search(_DIAGNOSTICS, path) and not suggests_data):
            continue
        is_open = path in written.open
        if has_volume:  # then its data is probably there
            is_data = is_open and suggests_data
        elif storage.find_mount(node, path) or posixpath.dirname(path) in ("/", "/tmp", "/root"):
            is_data = is_open or suggests_data  # it may be another service's file, or the marker of a script
        else:
            is_data = True
        if is_data:
            files.append(path)
    return files


def select_directories(node: Node, written: WrittenFiles, storage: Storage) -> list[str]:
    """Return the directories in which a node that has written nothing yet probably will."""
    if storage.data[node]:
        return []
    paths = [path for path in written.directories if re.search(_DATA_PATH, path)]
    return [path for path in paths if _may_be_data(node, f"{path}/", storage)]


def _may_be_data(node: Node, path: str, storage: Storage) -> bool:
    in_memory = [entry.partition(":")[0] for entry in storage.model["services"][node].get("tmpfs", ())]
    if re.search(_NOT_DATA, path) or any(map(PurePosixPath(path).is_relative_to, [VOLUME, *in_memory])):
        return False
    mount = storage.find_mount(node, path)
    if mount is None:
        return True
    is_mounted_file = mount["target"] == path
    return mount["type"] != "tmpfs" and not mount.get("read_only") and not is_mounted_file


def find_common_file(
    files: Mapping[Node, Sequence[str]], opened: Mapping[Node, Collection[str]], storage: Storage
) -> str | None:
    """Return one of the nodes' files that several of them seem to write, in a mount that they share."""
    writers: dict[Path, set[Node]] = defaultdict(set)
    for node, paths in files.items():
        for path in paths:
            mount = storage.find_mount(node, path)
            if mount is None:
                continue
            # Every node sees the files of all. If none keeps its file open, only their number shows who has written.
            are_too_few = len(paths) < len(files) and posixpath.dirname(path) == mount["target"]
            if path in opened[node] or are_too_few:
                original = Path(mount["source"], locate_in_source(mount, path))
                writers[original].add(node)
                if len(writers[original]) > 1:
                    return path
    return None
