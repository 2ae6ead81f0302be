"""Add to a wheel what is not among the sources: the compiled kernels and the version."""

import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class BuildHook(BuildHookInterface):
    """Compiles the kernels, and adds `harness/VERSION`.

    An editable installation gets its kernels in the checkout. It asks git for its version, since its commit changes.
    """

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        compile_kernels = [sys.executable, str(Path(self.root, "scripts", "compile_kernels.py"))]
        if version == "editable":
            subprocess.run(compile_kernels, check=True)
            return
        self.added_files = tempfile.TemporaryDirectory()
        directory, include = Path(self.added_files.name), build_data["force_include"]
        subprocess.run([*compile_kernels, str(directory)], check=True)
        if extensions := sorted(directory.glob("*.so")):
            include.update({str(file): f"splitbrain/compiled/{file.name}" for file in extensions})
            platform = sysconfig.get_platform().replace("-", "_").replace(".", "_")
            build_data.update(pure_python=False, tag=f"cp311-abi3-{platform}")
        (directory / "VERSION").write_text(self.metadata.version)
        include[str(directory / "VERSION")] = "splitbrain/harness/VERSION"
