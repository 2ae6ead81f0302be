"""Write the version into the wheel, where `harness/version.py` finds it without reading the metadata of the package."""

import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class VersionHook(BuildHookInterface):
    """Adds `harness/VERSION` and `splitbrain.pth`, except to an editable installation.

    That asks git for its version, since its commit changes. It also lacks the directory that `splitbrain.pth` names,
    which Python 3.15 would report at every start.
    """

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            return
        self.directory_of_file = tempfile.TemporaryDirectory()
        file = Path(self.directory_of_file.name, "VERSION")
        file.write_text(self.metadata.version)
        build_data["force_include"][str(file)] = "splitbrain/harness/VERSION"
        build_data["force_include"][str(Path(self.root, "src", "splitbrain.pth"))] = "splitbrain.pth"
