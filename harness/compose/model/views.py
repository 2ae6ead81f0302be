"""Find out which services mount the data of a node, and point their mounts to where the run keeps that data.

Such a *viewer* may be a helper or another node. It may mount the same volume or directory, a directory above it or
below it, and may do so through `volumes_from`. `viewers` follows the views through a run.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.compose.model.mounts import Storage, find_innermost, locate_in_source
from splitbrain.harness.compose.model.program import Model


@dataclass(frozen=True)
class View:
    """A mount of a node's data in a service.

    At `target`, the `viewer` expects to see `inside` of the directory that the node has at `data_path`.
    """

    viewer: str
    target: str
    is_read_only: bool
    node: str
    data_path: str
    inside: Path
    is_file: bool

    def locate(self, storage: Storage) -> Path:
        """Return what it shows, relative to `node.data`."""
        return storage.data[self.node][self.data_path] / self.inside


def find_views(storage: Storage) -> list[View]:
    """Return the views that the team's own project has. Those of a service are in the order in which to mount them."""
    views: list[View] = []
    for viewer in storage.model["services"]:
        mounts = _collect_mounts(storage, viewer, storage.original_mounts)
        for node, data_path, place in _list_data(storage):
            if node != viewer:
                views += _find_in_mounts(storage, viewer, mounts, node, data_path, place)
    return sorted(views, key=lambda view: view.target)


def _list_data(storage: Storage) -> Iterator[tuple[str, str, Path]]:
    """Yield each node with each directory of its data: the path in its container, and the team's place for it."""
    for node, paths in storage.data.items():
        places = {}
        for path in paths:
            mount = find_innermost(storage.original_mounts[node], path)
            if mount is not None and mount["source"]:
                places[_find_place(mount, path)] = path
        yield from ((node, path, place) for place, path in places.items())


def _find_in_mounts(
    storage: Storage, viewer: str, mounts: Sequence[Model], node: str, data_path: str, place: Path
) -> Iterator[View]:
    for mount in mounts:
        if mount["source"] in ("", "/"):  # a tmpfs, or the whole machine for a service that monitors it
            continue
        shown = _find_place(mount, mount["target"])
        if shown.is_relative_to(place):
            target = Path(mount["target"])
            inside = shown.relative_to(place)
        elif place.is_relative_to(shown):
            target = mount["target"] / place.relative_to(shown)
            inside = Path()
        else:
            continue

        is_hidden = find_innermost(mounts, str(target)) is not mount
        is_own_data = any(map(target.is_relative_to, storage.data.get(viewer, ())))
        # The node itself may have another mount there, as for its configuration.
        of_node = storage.find_mount(node, str(data_path / inside))
        if not is_hidden and not is_own_data and of_node and of_node["target"] == data_path:
            is_file = mount["type"] == "bind" and os.path.isfile(shown)
            yield View(viewer, str(target), bool(mount.get("read_only")), node, data_path, inside, is_file)


def _find_place(mount: Model, path: str) -> Path:
    """Return what a path of the container shows: a path of the machine, or a relative one that begins with a volume."""
    source = os.path.realpath(mount["source"]) if mount["type"] == "bind" else mount["source"]
    return Path(source, locate_in_source(mount, path))


def _collect_mounts(storage: Storage, service: str, own: Mapping[str, Sequence[Model]]) -> list[Model]:
    """Return the service's `own` mounts, and those that it inherits through `volumes_from`."""
    mounts = {}
    for reference in storage.model["services"][service].get("volumes_from", ()):
        other, _, mode = reference.partition(":")
        if other not in own:  # it has no replicas
            continue
        for mount in _collect_mounts(storage, other, own):
            mounts[mount["target"]] = {**mount, "read_only": mode == "ro" or bool(mount.get("read_only"))}
    mounts |= {mount["target"]: mount for mount in own[service]}
    return list(mounts.values())


def find_obstacle(view: View, views: Sequence[View]) -> str | None:
    """Return why no mount can give the viewer this view, and what to do; None if one can."""
    if view.is_file:
        return "it mounts a single file; mount the directory instead"
    owners = {other.node for other in views if (other.viewer, other.target) == (view.viewer, view.target)}
    if len(owners) > 1:
        return "each node has its own copy of that directory; give each node a mount of its own"
    return None


def connect(storage: Storage, view: View) -> str | None:
    """Change the model so that the viewer mounts the node's directory. Return why that is impossible, if it is."""
    current = {name: service["volumes"] for name, service in storage.model["services"].items()}
    mount = find_innermost(_collect_mounts(storage, view.viewer, current), view.target)
    of_node = storage.find_mount(view.node, view.data_path)
    assert mount is not None
    assert of_node is not None
    if mount["source"] == of_node["source"] and view.inside == Path():
        return None

    added = []
    if mount["target"] != view.target and _lacks_mount_point(storage, mount, view.target):
        # The engine must create the mount point, so it gets a writable copy.
        parent = {**mount, "read_only": False}
        if mount["type"] == "bind" and not _is_of_run(storage, mount):
            if Path(mount["source"]) in storage.copied[0].parents:  # far more than the project would be copied
                return f"{_find_place(mount, view.target)} does not exist; create it"
            parent |= {"source": storage.copy(mount["source"]), "bind": {"create_host_path": True}}
            storage.notices.append(f"bind mounts: {view.viewer} gets a copy of {mount['source']}")
        added.append(parent)
    source = Path(storage.roots[view.node], view.locate(storage))
    added.append(describe_bind(str(source), view.target, view.is_read_only))

    replaced = {new["target"] for new in added}
    kept = [old for old in current[view.viewer] if old["target"] not in replaced]
    storage.model["services"][view.viewer]["volumes"] = kept + added
    storage.drop_unused_volumes()
    return None


def _is_of_run(storage: Storage, mount: Model) -> bool:
    return any(map(Path(mount["source"]).is_relative_to, [storage.copy_root, *storage.roots.values()]))


def _lacks_mount_point(storage: Storage, mount: Model, path: str) -> bool:
    """Return whether the mount is read-only, and may have no directory at this path of the container."""
    if not mount.get("read_only"):
        return False
    if mount["type"] != "bind":
        return True
    source = storage.find_original(mount) or mount["source"]
    return not os.path.isdir(source / locate_in_source(mount, path))


def describe_bind(source: str, target: str, is_read_only: bool) -> Model:
    options = {"create_host_path": True}
    return {"type": "bind", "source": source, "target": target, "read_only": is_read_only, "bind": options}
