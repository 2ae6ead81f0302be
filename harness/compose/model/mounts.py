"""Replace the mounts of a model, so that a run writes only to volumes that it has created.

A volume that only one node writes to holds that node's data. It becomes a directory at or below `node.data`, where the
disk layer and the faults `wipe` and `damage` reach it. The node still sees it at the path that the file gives. So does
a node's own copy of a directory that is shared, or that the team has filled.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from pathlib import Path

from splitbrain.harness.compose.model.files import find_bound_path
from splitbrain.harness.compose.model.program import Model

_CONFIGURATION = r"^/etc/|conf|cert|secret|tls|ssl"
"""A directory that is mounted at such a path, as `/etc/kv` or `/app/config` is, is not treated as data."""
_INPUT_SUFFIXES = (".sh", ".py", ".js", ".jar", ".conf", ".cfg", ".ini", ".properties", ".toml", ".yaml", ".yml")
"""A directory is not treated as data either if the service's command names such a file in it, or an executable."""


def locate_in_source(mount: Model, path: str) -> Path:
    """Return where a path of the container is, relative to the source of the mount that contains it."""
    subpath = mount.get("volume", {}).get("subpath", "")
    return Path(subpath, Path(path).relative_to(mount["target"]))


def find_innermost(mounts: Iterable[Model], path: str) -> Model | None:
    """Return the innermost of the mounts that contains a path of the container."""
    containing = [mount for mount in mounts if Path(path).is_relative_to(mount["target"])]
    return max(containing, key=lambda mount: len(mount["target"]), default=None)


@dataclass
class Storage:
    """The mounts of a run.

    This class changes `model` in place, and notes what has to be prepared before its containers are created.
    """

    model: Model
    roots: Mapping[str, str]
    """The path of each node's `node.data` on the engine's machine."""
    copy_root: str
    """The directory on the engine's machine for the copies of bind mounts."""
    declared: Mapping[str, Collection[str]]
    """Each service's directories for data that the file need not mount, such as its image's volumes."""
    copied: Sequence[Path]
    """The bind-mounted directories that must not begin empty: that of the Compose file, then those the user lists."""
    labels: Mapping[str, str]
    listed: Collection[str] = ()
    """The directories that the user says hold the data of each node."""
    edited: Collection[str] = ()
    """The mounted files that the run will change, and so must copy even if they are read-only."""
    separates: bool = False
    """Whether a node may get its own copy of a whole mount. Other services then no longer see what it writes there."""

    # `replace_mounts` fills in the remaining fields.
    data: dict[str, dict[str, str]] = field(default_factory=dict)
    """For each node, the directory relative to `node.data` that each of its paths shows."""
    copies: list[str] = field(default_factory=list)
    """The paths to copy. The one with the index N goes to `copy_root/N`."""
    origins: dict[str, dict[str, Model]] = field(default_factory=dict)
    """For each node and each of its own copies, the mount in which the path was, and from which to fill it."""
    shared: dict[Path, dict[str, str]] = field(default_factory=dict)
    """For each directory that several nodes wrote to and now have copies of, its path in each of them."""
    original_mounts: dict[str, list[Model]] = field(default_factory=dict)
    """The mounts of each service, with the team's own sources."""
    notices: list[str] = field(default_factory=list)

    def replace_mounts(self) -> None:
        """Change the model. Call this once, before any other method."""
        self._normalize()
        self.original_mounts = {name: deepcopy(self._mounts_of(name)) for name in self.model["services"]}
        self._expose_edited()
        # This needs the team's own paths, which the next step replaces.
        wanted = {node: self._list_copied_data(node) | set(self.listed) for node in self.roots}
        self._replace_binds()
        self._separate(wanted)
        self._replace_volumes()
        for node in self.roots:
            self._move_data(node)

    def locate_copy(self, path: str) -> str | None:
        """Return where a path's copy is, relative to `copy_root`; None if it has none."""
        for index, original in enumerate(self.copies):
            if Path(path).is_relative_to(original):
                return str(Path(str(index), Path(path).relative_to(original)))
        return None

    def find_original(self, mount: Model) -> Path | None:
        """Return the team's path of which the mount shows a copy; None if it does not."""
        if mount["type"] != "bind" or not Path(mount["source"]).is_relative_to(self.copy_root):
            return None
        index, *inside = Path(mount["source"]).relative_to(self.copy_root).parts
        return Path(self.copies[int(index)], *inside)

    def fills(self, helper: str, node: str) -> bool:
        """Return whether the helper can write to the node's data before the node starts."""
        own = [mount for mount in self._mounts_of(node) if mount["target"] in self.data[node]]
        mounts = [*own, *self.origins.get(node, {}).values()]
        return any(helper in self._list_writers(mount["type"], mount["source"]) for mount in mounts)

    def find_mount(self, service: str, path: str) -> Model | None:
        """Return the innermost mount of the service that contains the path."""
        return find_innermost(self._mounts_of(service), path)

    def drop_unused_volumes(self) -> None:
        used = {mount["source"] for _, mount in self._list_mounts("volume")}
        self.model["volumes"] = {key: volume for key, volume in self.model["volumes"].items() if key in used}

    def _mounts_of(self, service: str) -> list[Model]:
        """Return the model's own list of the service's mounts, which the caller may change."""
        mounts: list[Model] = self.model["services"][service]["volumes"]
        return mounts

    def _list_mounts(self, kind: str, source: str | None = None) -> Iterator[tuple[str, Model]]:
        """Yield the name of the service and the mount, for each mount of this type and, if given, this source."""
        for name in self.model["services"]:
            for mount in self._mounts_of(name):
                if mount["type"] == kind and (source is None or mount["source"] == source):
                    yield name, mount

    def _list_writers(self, kind: str, source: str) -> set[str]:
        return {name for name, mount in self._list_mounts(kind, source) if not mount.get("read_only")}

    def _select_nodes(self, services: Iterable[str]) -> set[str]:
        return {name for name in services if name in self.roots}

    def _add_volume(self) -> str:
        """Define a new volume, and return its key in the model."""
        name = f"splitbrain-{len(self.model['volumes'])}"
        self.model["volumes"][name] = {"name": f"{self.model['name']}_{name}"}
        return name

    # -- preparation

    def _normalize(self) -> None:
        """Give every mount a source, and every declared directory of a node a mount."""
        self.model.setdefault("volumes", {})
        for name, service in self.model["services"].items():
            mounts = service.setdefault("volumes", [])
            for mount in mounts:
                mount["target"] = posixpath.normpath(mount["target"])
                self._reveal_bind(mount)
            if name in self.roots:
                mounts += [{"type": "volume", "target": target} for target in self._list_unmounted(name)]
            for mount in mounts:
                if not mount.get("source"):
                    mount["source"] = self._add_volume() if mount["type"] == "volume" else ""

    def _reveal_bind(self, mount: Model) -> None:
        """If the mount's volume only stands for a directory of the machine, turn it into a bind mount."""
        if path := find_bound_path(self.model, mount):
            mount.update(type="bind", source=path)
            mount.pop("volume", None)

    def _list_unmounted(self, node: str) -> list[str]:
        """Return the node's declared directories at which nothing is mounted."""
        taken = {mount["target"] for mount in self._mounts_of(node)}
        taken |= {entry.split(":")[0] for entry in self.model["services"][node].get("tmpfs", ())}
        taken |= {path for path in self.listed if self.find_mount(node, path)}  # `_separate` deals with these
        return sorted(set(self.declared[node]) - taken)

    def _expose_edited(self) -> None:
        """Mount each edited file of a read-only directory by itself, so that only the file has to be copied."""
        for name, mount in list(self._list_mounts("bind")):
            if self._list_writers("bind", mount["source"]):
                continue
            directory = Path(mount["source"])
            for file in map(Path, self.edited):
                if directory not in file.parents:
                    continue
                target = str(mount["target"] / file.relative_to(directory))
                if self.find_mount(name, target) is mount:  # otherwise another mount hides the file
                    self._mounts_of(name).append({**mount, "source": str(file), "target": target})

    # -- bind mounts

    def _list_copied_data(self, node: str) -> set[str]:
        """Return the node's directories that would hold its data, if the user had not listed them in `copied`."""
        copied_by_user = self.copied[1:]
        targets = set()
        for mount in self._mounts_of(node):
            source = mount["source"]
            if mount["type"] != "bind" or mount.get("read_only") or Path(source) not in copied_by_user:
                continue
            writing_nodes = self._select_nodes(self._list_writers("bind", source))
            if writing_nodes == {node} and self._seems_data(source):
                targets.add(mount["target"])
        return targets

    def _replace_binds(self) -> None:
        """Replace the paths that a run might change, and all paths below them, with empty volumes or with copies."""
        emptied = []
        sources = {mount["source"] for _, mount in self._list_mounts("bind")}
        for source in sorted(sources):  # parents come first
            path = Path(source)
            if source.startswith("/dev/") and path.is_char_device():
                continue
            has_copy = self.locate_copy(source) is not None
            is_missing = not has_copy and not os.path.exists(path)  # the engine would create it
            if self._is_data(source) or is_missing:
                emptied.append(source)
                self._redirect(source, {"type": "volume", "source": self._add_volume()})
            elif has_copy or source in self.edited or self._list_writers("bind", source):
                self._redirect(source, {"source": self.copy(source), "bind": {"create_host_path": True}})

        for section in ("configs", "secrets"):
            for definition in self.model.get(section, {}).values():
                file = definition.get("file", "")
                if file in self.edited or os.path.isdir(file):  # a directory may hold a socket
                    definition["file"] = self.copy(file)

        if emptied:
            hint = "to copy a mount instead, list it in `copied`"
            self.notices.append(f"bind mounts: empty volumes replace {', '.join(emptied)}; {hint}")
        if self.copies:
            self.notices.append(f"bind mounts: the run writes to copies of {', '.join(self.copies)}")

    def _redirect(self, source: str, settings: Model) -> None:
        """Give every bind mount of this source other settings."""
        for _, mount in list(self._list_mounts("bind", source)):
            mount.pop("bind", None)
            mount.update(settings)

    def copy(self, source: str) -> str:
        """Have the path copied, and return its copy's path on the engine's machine."""
        if self.locate_copy(source) is None:
            self.copies.append(source)
        return f"{self.copy_root}/{self.locate_copy(source)}"

    def _is_data(self, source: str) -> bool:
        """Return whether a bind mount must begin empty. A copy of a running database would be inconsistent."""
        return self._seems_data(source) and not any(copied.is_relative_to(source) for copied in self.copied)

    def _seems_data(self, source: str) -> bool:
        """Return whether a writable directory has no input, and is declared as data or is written by just one node."""
        mounts = list(self._list_mounts("bind", source))
        writers = self._list_writers("bind", source)
        if not writers or os.path.isfile(Path(source)):
            return False
        if os.path.exists(Path(source)) and any(self._is_input(name, mount) for name, mount in mounts):
            return False
        is_declared = any(mount["target"] in self.declared[name] for name, mount in mounts)
        return is_declared or len(self._select_nodes(writers)) == 1

    def _is_input(self, name: str, mount: Model) -> bool:
        """Return whether a bind mount seems to hold the service's program or configuration."""
        target = mount["target"]
        for path in _list_command_paths(self.model["services"][name]):
            if path.startswith(f"{target}/"):
                file = Path(mount["source"], posixpath.relpath(path, target))
                if os.path.isfile(file) and (file.suffix in _INPUT_SUFFIXES or os.access(file, os.X_OK)):
                    return True
        return re.search(_CONFIGURATION, target) is not None

    # -- volumes

    def _separate(self, wanted: Mapping[str, Collection[str]]) -> None:
        """Give each node a volume of its own at these paths, if they are in a mount that is not such a volume."""
        # Decide for all nodes first. Once the others have left a shared volume, it would seem to be the last node's.
        separations = []
        for node, paths in wanted.items():
            for path in sorted(paths):
                mount = self.find_mount(node, path)
                if mount is not None and not self._is_own(node, mount):
                    separations.append((node, path, mount))
        for node, path, mount in separations:
            self._give_own_volume(node, path, mount)

        self.shared = {source: users for source, users in self.shared.items() if len(users) > 1}
        if self.shared:
            copies = sorted({path for users in self.shared.values() for path in users.values()})
            self.notices.append(f"data: each node has its own copy of {', '.join(copies)}, so that faults can reach it")

    def _give_own_volume(self, node: str, path: str, mount: Model) -> None:
        """Mount a new volume at a path that is in this mount, and note from where to fill it."""
        has_files = mount["type"] in ("bind", "volume")  # unlike a tmpfs
        if mount["target"] == path:
            may_replace = self.separates and has_files and not mount.get("read_only")
            if not may_replace:
                return
            self._mounts_of(node).remove(mount)

        options = {"nocopy": mount["type"] == "bind"}  # a bind mount would not have shown the image's files either
        own = {"type": "volume", "source": self._add_volume(), "target": path, "volume": options}
        self._mounts_of(node).append(own)
        if has_files:
            original = Path(mount["source"], locate_in_source(mount, path))
            self.origins.setdefault(node, {})[path] = mount
            self.shared.setdefault(original, {})[node] = path

    def _is_own(self, node: str, mount: Model) -> bool:
        """Return whether the mount is a whole volume that the node writes to, and that no other node has."""
        nodes = self._select_nodes(name for name, _ in self._list_mounts("volume", mount["source"]))
        is_whole = "subpath" not in mount.get("volume", {})
        return nodes == {node} and is_whole and not mount.get("read_only")

    def _replace_volumes(self) -> None:
        """Replace every volume with a new one, except an external one that no service writes to. Drop unused ones."""
        volumes = {}
        surprising = []
        for key, volume in self.model["volumes"].items():
            mounts = [mount for _, mount in self._list_mounts("volume", key)]
            if not mounts:
                continue
            if volume.get("external") and not self._list_writers("volume", key):
                volumes[key] = volume
                for mount in mounts:  # or the engine would fill it from the image, if it is empty
                    mount["volume"] = {**mount.get("volume", {}), "nocopy": True}
                continue

            volumes[key] = {"labels": dict(self.labels)}
            # Any new project gets new ordinary volumes, so only the others need a notice.
            default_name = f"{self.model['name']}_{key}"
            if "external" in volume or "driver_opts" in volume or volume["name"] != default_name:
                surprising.append(volume["name"])

        self.model["volumes"] = volumes
        if surprising:
            self.notices.append(f"volumes: empty volumes replace {', '.join(surprising)}")

    def _move_data(self, node: str) -> None:
        """Have the engine keep the node's own volumes in `node.data`. It still fills them from the image."""
        targets_by_volume: dict[str, list[str]] = {}
        for mount in self._mounts_of(node):
            if mount["type"] == "volume" and self._is_own(node, mount):
                targets_by_volume.setdefault(mount["source"], []).append(mount["target"])

        self.data[node] = {}
        for key, targets in targets_by_volume.items():
            # A single volume is `node.data` itself. Of several, the one at /var/lib/kv becomes `var-lib-kv` in there.
            directory = "." if len(targets_by_volume) == 1 else targets[0].strip("/").replace("/", "-")
            self.data[node] |= dict.fromkeys(targets, directory)
            device = posixpath.normpath(f"{self.roots[node]}/{directory}")
            self.model["volumes"][key]["driver_opts"] = {"type": "none", "o": "bind", "device": device}


def _list_command_paths(service: Model) -> list[str]:
    """Return each word of the service's command as a path in its container. `--config=kv.conf` is two words."""
    entrypoint = service.get("entrypoint") or ()
    command = service.get("command") or ()
    words = re.split(r"[\s=]+", " ".join([*entrypoint, *command]))
    return [posixpath.join(service.get("working_dir", "/"), word) for word in words]
