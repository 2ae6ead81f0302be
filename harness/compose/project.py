"""A team's Compose project, and the settings in it that no run can keep away from the team's machine and data."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from splitbrain.harness.compose.program import Model, read_model
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short

SECTION = "x-splitbrain"


@dataclass(frozen=True)
class Project:
    """The absolute path of a Compose file, and its model. A run changes only copies of the model."""

    file: Path
    model: Model

    @classmethod
    def load(cls, file: Path) -> Project:
        """Read the file. Raises `UsageError`."""
        if not file.is_file():
            raise UsageError(f"{file}: no such file; give the path of a Compose file")
        return cls(file.absolute(), {"services": {}, **read_model(file)})

    @property
    def services(self) -> dict[str, Model]:
        return dict(self.model["services"])

    def find_variables(self) -> dict[str, str]:
        """Return the environment variables that the file interpolates, and that are set."""
        names = re.findall(r"(?<!\$)\$\{?(\w+)", self.file.read_text(encoding="utf-8", errors="replace"))
        return {name: os.environ[name] for name in sorted({*names} & os.environ.keys() - {"PWD", "HOME"})}

    def with_services(self, names: Collection[str]) -> Project:
        """Return the project with these services too, if they belong to inactive profiles. Raises `UsageError`."""
        if not (missing := [name for name in names if name not in self.services]):
            return self
        try:
            more = read_model(self.file, missing)
        except UsageError as error:
            if (unknown := re.search(r"no such service: (\S+)", str(error))) is None:
                raise
            choices = short(", ".join(self.services), 300)
            raise UsageError(f"{self.file} has no service {unknown[1]}; choose from {choices}") from None
        parts = ("services", "networks", "volumes", "secrets", "configs")
        return Project(self.file, self.model | {part: self.model.get(part, {}) | more.get(part, {}) for part in parts})

    def require_isolable(self, nodes: Collection[str]) -> None:
        """Raise `UsageError` for the first setting with which a run could reach something that is not its own."""
        for name, service in self.services.items():
            for problem in _find_problems(service, name in nodes):
                hint = "remove that" if name in nodes else "remove that, or give the service a profile to leave it out"
                raise UsageError(f"{self.file}: the service {name} {problem}; {hint}")


def _find_problems(service: Model, is_node: bool) -> Iterator[str]:
    shared = [(key, str(service.get(key))) for key in ("network_mode", "pid", "ipc")]
    for key, value in [*shared, *(("volumes_from", source) for source in service.get("volumes_from", ()))]:
        if value == "host" or value.startswith("container:"):
            yield f"has `{key}: {value}`, which it would share with what runs outside the test"
    for key in ("provider", "use_api_socket"):
        if service.get(key):
            yield f"has `{key}`, with which it could change what runs outside the test"
    paths = [mount["source"] for mount in service.get("volumes", ()) if mount["type"] == "bind"]
    paths += [item.split(":")[0] if isinstance(item, str) else item["source"] for item in service.get("devices", ())]
    for path in paths:
        with suppress(OSError):
            if stat.S_IFMT(Path(path).stat().st_mode) in (stat.S_IFSOCK, stat.S_IFBLK):
                yield f"mounts {path}, through which it could change what is outside the test"
    if is_node and (mode := service.get("network_mode", "bridge")) != "bridge":
        yield f"has `network_mode: {mode}`, but a node needs an address"
    if is_node and service.get("scale", service.get("deploy", {}).get("replicas", 1)) != 1:
        yield "has replicas, but each node must be a service"
