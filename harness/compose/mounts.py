"""Replace the mounts of a model, so that a run writes only to volumes that it has created.

A volume that only one node writes to holds that node's data. It becomes a directory at or below `node.data`, where the
disk layer and the faults `wipe` and `damage` reach it. The node still sees it at the path that the file gives.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from splitbrain.harness.compose.program import Model

_CONFIGURATION = r"^/etc/|conf|cert|secret|tls|ssl"
"""A directory that is mounted at such a path is not treated as data."""
_INPUT_SUFFIXES = (".sh", ".py", ".js", ".jar", ".conf", ".cfg", ".ini", ".properties", ".toml", ".yaml", ".yml")
"""Nor is one with such a file, or an executable, that the service's command names."""


@dataclass
class Storage:
    """Changes `model` in place, and notes what has to be prepared before its containers are created.

    - `roots` has the path of each node's `node.data` on the engine's machine, and `copy_root` that of the copies.
    - `declared` has each service's directories for data that the file need not mount, such as its image's volumes.
    - `copied` has the bind-mounted directories that must not be treated as data.
    """

    model: Model
    roots: Mapping[str, str]
    copy_root: str
    declared: Mapping[str, Collection[str]]
    copied: Collection[Path]
    labels: Mapping[str, str]
    data: dict[str, dict[str, str]] = field(default_factory=dict)
    """For each node, the directory relative to `node.data` that each of its paths shows."""
    copies: list[str] = field(default_factory=list)
    """The paths to copy. The one with the index N goes to `copy_root/N`."""
    notices: list[str] = field(default_factory=list)

    def replace_mounts(self) -> None:
        self._normalize()
        self._replace_binds()
        self._replace_volumes()
        for node in self.roots:
            self._move_data(node)

    def _list_mounts(self, kind: str, source: str | None = None) -> Iterator[tuple[str, Model]]:
        for name, service in self.model["services"].items():
            for mount in service["volumes"]:
                if mount["type"] == kind and source in (None, mount["source"]):
                    yield name, mount

    def _list_writers(self, kind: str, source: str) -> set[str]:
        return {name for name, mount in self._list_mounts(kind, source) if not mount.get("read_only")}

    def _add_volume(self) -> str:
        name = f"splitbrain-{len(self.model['volumes'])}"
        self.model["volumes"][name] = {"name": f"{self.model['name']}_{name}"}
        return name

    def _normalize(self) -> None:
        """Name every volume of a node, and turn volumes that stand for directories into bind mounts."""
        volumes = self.model.setdefault("volumes", {})
        for name, service in self.model["services"].items():
            mounts = service.setdefault("volumes", [])
            for mount in mounts:
                mount["target"] = posixpath.normpath(mount["target"])
                options = volumes.get(mount.get("source"), {}).get("driver_opts", {})
                if "bind" in options.get("o", "").split(",") and "device" in options:
                    mount.update(type="bind", source=options["device"])
                    mount.pop("volume", None)
            taken = {mount["target"] for mount in mounts} | {path.split(":")[0] for path in service.get("tmpfs", ())}
            missing = sorted({*self.declared[name]} - taken) if name in self.roots else ()
            mounts += [{"type": "volume", "target": target} for target in missing]
            for mount in mounts:
                mount["source"] = mount.get("source") or (self._add_volume() if mount["type"] == "volume" else "")

    def _replace_binds(self) -> None:
        """Replace each path that is writable or missing, since the engine would create it, and all paths below."""
        emptied = []
        for source in sorted({mount["source"] for _, mount in self._list_mounts("bind")}):  # parents come first
            path, mounts = Path(source), [mount for _, mount in self._list_mounts("bind", source)]
            parent = next((copy for copy in self.copies if path.is_relative_to(copy)), None)
            if source.startswith("/dev/") and path.is_char_device():
                continue
            if self._is_data(source) or not (parent or os.path.exists(path)):
                emptied.append(source)
                replacement: Model = {"type": "volume", "source": self._add_volume()}
            elif parent or self._list_writers("bind", source):
                self.copies += [] if parent else [source]
                copy = Path(
                    self.copy_root, str(self.copies.index(parent or source)), path.relative_to(parent or source)
                )
                replacement = {"source": str(copy), "bind": {"create_host_path": True}}
            else:
                continue
            for mount in mounts:
                mount.pop("bind", None)
                mount.update(replacement)
        if emptied:
            self.notices.append(
                f"bind mounts: empty volumes replace {', '.join(emptied)}; to copy one, list it in `copied`"
            )
        if self.copies:
            self.notices.append(f"bind mounts: the run writes to copies of {', '.join(self.copies)}")

    def _is_data(self, source: str) -> bool:
        """Return whether a bind mount must begin empty. A copy of a running database would be inconsistent."""
        path, mounts = Path(source), [*self._list_mounts("bind", source)]
        writers = self._list_writers("bind", source)
        if not writers or os.path.isfile(path) or any(copied.is_relative_to(path) for copied in self.copied):
            return False
        if os.path.exists(path) and any(self._is_input(name, mount) for name, mount in mounts):
            return False
        is_declared = any(mount["target"] in self.declared[name] for name, mount in mounts)
        return is_declared or len(writers & self.roots.keys()) == 1

    def _is_input(self, name: str, mount: Model) -> bool:
        """Return whether a bind mount seems to hold the service's program or configuration."""
        service = self.model["services"][name]
        line = " ".join([*(service.get("entrypoint") or ()), *(service.get("command") or ())])
        paths = (posixpath.join(service.get("working_dir", "/"), word) for word in re.split(r"[\s=]+", line))
        names = [posixpath.relpath(path, mount["target"]) for path in paths if path.startswith(f"{mount['target']}/")]
        files = [file for file in (Path(mount["source"], name) for name in names) if os.path.isfile(file)]
        is_named = any(file.suffix in _INPUT_SUFFIXES or os.access(file, os.X_OK) for file in files)
        return is_named or re.search(_CONFIGURATION, mount["target"]) is not None

    def _replace_volumes(self) -> None:
        """Replace every volume with a new one, except an external one that no service writes to."""
        replaced, volumes = [], {}
        for key, volume in self.model["volumes"].items():
            mounts = [mount for _, mount in self._list_mounts("volume", key)]
            if mounts and volume.get("external") and not self._list_writers("volume", key):
                volumes[key] = volume
                for mount in mounts:  # or the engine would fill it from the image, if it is empty
                    mount["volume"] = {**mount.get("volume", {}), "nocopy": True}
            elif mounts:
                volumes[key] = {"labels": dict(self.labels)}
                if volume.keys() & {"external", "driver_opts"} or volume["name"] != f"{self.model['name']}_{key}":
                    replaced.append(volume["name"])
        self.model["volumes"] = volumes
        if replaced:
            self.notices.append(f"volumes: empty ones replace {', '.join(replaced)}")

    def _move_data(self, node: str) -> None:
        """Have the engine keep the node's own volumes in `node.data`. It still fills them from the image."""
        own: dict[str, list[str]] = {}
        for name, mount in self._list_mounts("volume"):
            users = {user for user, _ in self._list_mounts("volume", mount["source"])} & self.roots.keys()
            is_whole = "subpath" not in mount.get("volume", {})
            if users == {name} == {node} and is_whole and not mount.get("read_only"):
                own.setdefault(mount["source"], []).append(mount["target"])
        self.data[node] = {}
        for key, targets in own.items():
            directory = "." if len(own) == 1 else targets[0].strip("/").replace("/", "-")
            self.data[node] |= dict.fromkeys(targets, directory)
            device = posixpath.normpath(f"{self.roots[node]}/{directory}")
            self.model["volumes"][key]["driver_opts"] = {"type": "none", "o": "bind", "device": device}
