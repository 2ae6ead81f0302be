"""A team's Compose project, as Compose resolves it."""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from pathlib import Path

from splitbrain.harness.compose.model.expansion import expand_hooks
from splitbrain.harness.compose.model.program import Model, read_model
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.proxies import read_user_variables
from splitbrain.harness.nodes.warnings import Warnings
from splitbrain.harness.safety.escape import short, terminal

SECTION = "x-splitbrain"


@cache  # several adapters may have the same project
def _show(line: str) -> None:
    print(terminal(line), file=sys.stderr)


@dataclass(frozen=True)
class Project:
    """The absolute paths of Compose files, and their merged model. A run changes only copies of the model."""

    files: Sequence[Path]
    model: Model
    warnings: Warnings = field(default_factory=lambda: Warnings(_show), compare=False)
    """They are shown when the project is loaded, and each run stores them."""
    notices: Sequence[str] = ()
    """How the model differs from what Compose would start."""

    @classmethod
    def load(cls, *files: Path) -> Project:
        """Read the files. Raises `UsageError`."""
        for file in files:
            if not file.is_file():
                hint = "to merge files, repeat --compose" if "," in str(file) else "give the path of a Compose file"
                raise UsageError(f"{file}: no such file; {hint}")
        return cls([file.absolute() for file in files], expand_hooks(read_model(files)))

    def __str__(self) -> str:
        return " with ".join(map(str, self.files))

    @property
    def file(self) -> Path:
        """The first file, to whose directory all paths are relative."""
        return self.files[0]

    @property
    def services(self) -> dict[str, Model]:
        return dict(self.model["services"])

    @cached_property
    def all_services(self) -> dict[str, Model]:
        """The services of all profiles, unless an inactive one lacks something, such as its `env_file`."""
        with suppress(UsageError):
            return dict(read_model(self.files, profiles=["*"])["services"]) | self.services
        return self.services

    def find_variables(self) -> dict[str, str]:
        """Return the environment variables that the files interpolate, and that are set."""
        text = "\n".join(file.read_text(encoding="utf-8", errors="replace") for file in self.files)
        names = set(re.findall(r"(?<!\$)\$\{?(\w+)", text))  # `$TAG` or `${TAG}`, but not the escaped `$$TAG`
        names -= {"PWD", "HOME"}  # these differ between checkouts of the same project
        variables = read_user_variables()
        return {name: variables[name] for name in sorted(names) if name in variables}

    def with_services(self, names: Collection[str]) -> Project:
        """Return the project with these services too, if they belong to inactive profiles. Raises `UsageError`."""
        missing = [name for name in names if name not in self.services]
        if not missing:
            return self
        try:
            return self._merge(read_model(self.files, missing))
        except UsageError as error:
            unknown = re.search(r"no such service: (\S+)", str(error))  # the error quotes Compose
            if unknown is None:
                raise
            choices = short(", ".join(self.all_services), 300)
            raise UsageError(f"{self} has no service {unknown[1]}; choose from {choices}") from None

    def with_profiles(self, profiles: Collection[str]) -> Project:
        """Return the project with the services of these profiles too. Raises `UsageError`."""
        if not profiles:
            return self
        return self._merge(read_model(self.files, profiles=sorted(profiles)))

    def without(self, names: Collection[str]) -> Project:
        services = {name: service for name, service in self.services.items() if name not in names}
        return replace(self, model=self.model | {"services": services})

    def _merge(self, more: Model) -> Project:
        more = expand_hooks(more)
        model = dict(self.model)
        for section in ("services", "networks", "volumes", "secrets", "configs"):
            model[section] = self.model.get(section, {}) | more.get(section, {})
        return replace(self, model=model)
