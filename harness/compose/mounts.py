"""Replace the mounts of a model, so that a run writes only to volumes that it has created.

A volume that only one node writes to holds that node's data. It becomes a directory at or below `node.data`, where the
disk layer and the faults `wipe` and `damage` reach it. The node still sees it at the path that the file gives. So does
a node's own copy of a directory that is shared, or that the team has filled.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from splitbrain.harness.compose.program import Model

_CONFIGURATION = r"^/etc/|conf|cert|secret|tls|ssl"
"""A directory that is mounted at such a path is not treated as data."""
_INPUT_SUFFIXES = (".sh", ".py", ".js", ".jar", ".conf", ".cfg", ".ini", ".properties", ".toml", ".yaml", ".yml")
"""Nor is one with such a file, or an executable, that the service's command names."""


def locate_in_source(mount: Model, path: str) -> Path:
    """Return where a path of the container is, relative to the source of the mount that contains it."""
    return Path(mount.get("volume", {}).get("subpath", ""), Path(path).relative_to(mount["target"]))


@dataclass
class Storage:
    """Changes `model` in place, and notes what has to be prepared before its containers are created.

    - `roots` has the path of each node's `node.data` on the engine's machine, and `copy_root` that of the copies.
    - `declared` has each service's directories for data that the file need not mount, such as its image's volumes.
    - `copied` has the bind-mounted directories that must not begin empty; first of all that of the Compose file.
    - `listed` has the directories that the user says hold the data of each node.
    - `edited` has the mounted files that the run will change, and so must copy even if they are read-only.
    - Only if it `separates` does a node get its own copy of a whole mount, which other services then do not see.
    """

    model: Model
    roots: Mapping[str, str]
    copy_root: str
    declared: Mapping[str, Collection[str]]
    copied: Sequence[Path]
    labels: Mapping[str, str]
    listed: Collection[str] = ()
    edited: Collection[str] = ()
    separates: bool = False
    data: dict[str, dict[str, str]] = field(default_factory=dict)
    """For each node, the directory relative to `node.data` that each of its paths shows."""
    copies: list[str] = field(default_factory=list)
    """The paths to copy. The one with the index N goes to `copy_root/N`."""
    origins: dict[str, dict[str, Model]] = field(default_factory=dict)
    """For each node and each of its own copies, the mount in which the path was, and from which to fill it."""
    shared: dict[Path, dict[str, str]] = field(default_factory=dict)
    """For each directory that several nodes wrote to and now have copies of, its path in each of them."""
    notices: list[str] = field(default_factory=list)

    def replace_mounts(self) -> None:
        self._normalize()
        self._expose_edited()
        wanted = {node: self._list_copied_data(node) | {*self.listed} for node in self.roots}
        self._replace_binds()
        self._separate(wanted)
        self._replace_volumes()
        for node in self.roots:
            self._move_data(node)

    def locate_copy(self, path: str) -> str | None:
        """Return where a path's copy is, relative to `copy_root`; None if it has none."""
        parents = (pair for pair in enumerate(self.copies) if Path(path).is_relative_to(pair[1]))
        return next((str(Path(str(index), Path(path).relative_to(parent))) for index, parent in parents), None)

    def find_original(self, mount: Model) -> Path | None:
        """Return the team's path of which the mount shows a copy; None if it does not."""
        if mount["type"] != "bind" or not Path(mount["source"]).is_relative_to(self.copy_root):
            return None
        index, *inside = Path(mount["source"]).relative_to(self.copy_root).parts
        return Path(self.copies[int(index)], *inside)

    def fills(self, helper: str, node: str) -> bool:
        """Return whether the helper can write to the node's data before the node starts."""
        own = [mount for mount in self.model["services"][node]["volumes"] if mount["target"] in self.data[node]]
        mounts = (*own, *self.origins.get(node, {}).values())
        return any(helper in self._list_writers(mount["type"], mount["source"]) for mount in mounts)

    def find_mount(self, service: str, path: str) -> Model | None:
        """Return the innermost mount of the service that contains the path."""
        mounts = self.model["services"][service]["volumes"]
        mounts = [mount for mount in mounts if Path(path).is_relative_to(mount["target"])]
        return max(mounts, key=lambda mount: len(mount["target"]), default=None)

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
            taken |= {path for path in self.listed if self.find_mount(name, path)}  # `_separate` deals with these
            missing = sorted({*self.declared[name]} - taken) if name in self.roots else ()
            mounts += [{"type": "volume", "target": target} for target in missing]
            for mount in mounts:
                mount["source"] = mount.get("source") or (self._add_volume() if mount["type"] == "volume" else "")

    def _expose_edited(self) -> None:
        """Mount each edited file of a read-only directory by itself, so that only the file has to be copied."""
        for name, mount in [*self._list_mounts("bind")]:
            inside = [Path(path) for path in self.edited if Path(mount["source"]) in Path(path).parents]
            for path in () if self._list_writers("bind", mount["source"]) else inside:
                target = str(mount["target"] / path.relative_to(mount["source"]))
                if self.find_mount(name, target) is mount:
                    self.model["services"][name]["volumes"].append({**mount, "source": str(path), "target": target})

    def _list_copied_data(self, node: str) -> set[str]:
        """Return the node's directories that would hold its data, if they were not in `copied`."""
        mounts = [mount for name, mount in self._list_mounts("bind") if name == node and not mount.get("read_only")]
        named = [mount for mount in mounts if Path(mount["source"]) in self.copied[1:]]
        own = [mount for mount in named if self._list_writers("bind", mount["source"]) & self.roots.keys() == {node}]
        return {mount["target"] for mount in own if self._seems_data(mount["source"])}

    def _replace_binds(self) -> None:
        """Replace each path that is writable or missing, since the engine would create it, and all paths below."""
        emptied = []
        for source in sorted({mount["source"] for _, mount in self._list_mounts("bind")}):  # parents come first
            path = Path(source)
            mounts = [mount for _, mount in self._list_mounts("bind", source)]
            has_copy = self.locate_copy(source) is not None
            if source.startswith("/dev/") and path.is_char_device():
                continue
            if self._is_data(source) or not (has_copy or os.path.exists(path)):
                emptied.append(source)
                replacement: Model = {"type": "volume", "source": self._add_volume()}
            elif has_copy or source in self.edited or self._list_writers("bind", source):
                replacement = {"source": self._copy(source), "bind": {"create_host_path": True}}
            else:
                continue
            for mount in mounts:
                mount.pop("bind", None)
                mount.update(replacement)
        for item in [item for part in ("configs", "secrets") for item in self.model.get(part, {}).values()]:
            if item.get("file") in self.edited:
                item["file"] = self._copy(item["file"])
        if emptied:
            self.notices.append(
                f"bind mounts: empty volumes replace {', '.join(emptied)}; to copy one, list it in `copied`"
            )
        if self.copies:
            self.notices.append(f"bind mounts: the run writes to copies of {', '.join(self.copies)}")

    def _copy(self, source: str) -> str:
        """Have the path copied, and return its copy's path on the engine's machine."""
        self.copies += [] if self.locate_copy(source) else [source]
        return f"{self.copy_root}/{self.locate_copy(source)}"

    def _is_data(self, source: str) -> bool:
        """Return whether a bind mount must begin empty. A copy of a running database would be inconsistent."""
        return self._seems_data(source) and not any(copied.is_relative_to(source) for copied in self.copied)

    def _seems_data(self, source: str) -> bool:
        path = Path(source)
        mounts = [*self._list_mounts("bind", source)]
        writers = self._list_writers("bind", source)
        if not writers or os.path.isfile(path):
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

    def _separate(self, wanted: Mapping[str, Collection[str]]) -> None:
        """Give each node a volume of its own at these paths, if they are in a mount that is not such a volume."""
        paths = [(node, path) for node in wanted for path in sorted(wanted[node])]
        inside = [(node, path, mount) for node, path in paths if (mount := self.find_mount(node, path))]
        for node, path, mount in [(node, path, mount) for node, path, mount in inside if not self._is_own(node, mount)]:
            has_files = mount["type"] in ("bind", "volume")
            if mount["target"] == path:
                if not (self.separates and has_files) or mount.get("read_only"):
                    continue
                self.model["services"][node]["volumes"].remove(mount)
            own = {"type": "volume", "source": self._add_volume(), "target": path}
            self.model["services"][node]["volumes"].append(own | {"volume": {"nocopy": mount["type"] == "bind"}})
            if has_files:
                self.origins.setdefault(node, {})[path] = mount
                self.shared.setdefault(Path(mount["source"], locate_in_source(mount, path)), {})[node] = path
        self.shared = {source: users for source, users in self.shared.items() if len(users) > 1}
        if copies := ", ".join(sorted({path for users in self.shared.values() for path in users.values()})):
            self.notices.append(f"data: each node has its own copy of {copies}, so that faults can reach it")

    def _is_own(self, node: str, mount: Model) -> bool:
        """Return whether the mount is a whole volume that the node writes to, and that no other node has."""
        users = {user for user, _ in self._list_mounts("volume", mount["source"])} & self.roots.keys()
        return users == {node} and "subpath" not in mount.get("volume", {}) and not mount.get("read_only")

    def _replace_volumes(self) -> None:
        """Replace every volume with a new one, except an external one that no service writes to."""
        replaced = []
        volumes = {}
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
            if name == node and self._is_own(node, mount):
                own.setdefault(mount["source"], []).append(mount["target"])
        self.data[node] = {}
        for key, targets in own.items():
            directory = "." if len(own) == 1 else targets[0].strip("/").replace("/", "-")
            self.data[node] |= dict.fromkeys(targets, directory)
            device = posixpath.normpath(f"{self.roots[node]}/{directory}")
            self.model["volumes"][key]["driver_opts"] = {"type": "none", "o": "bind", "device": device}
