"""The image gets this installation of splitbrain, and libraries that its Python can load."""

from __future__ import annotations

import subprocess
import sys
import sysconfig
import zipfile
from importlib import metadata

import pytest

from splitbrain.harness.commands.container import packages
from splitbrain.harness.errors import UsageError
from splitbrain.harness.version import VERSION

HERE = packages.Interpreter("", sysconfig.get_config_var("SOABI"), "", "")
ARM = packages.Interpreter("3.13", "cpython-313-aarch64-linux-gnu", "aarch64", "2.36")

pytestmark = pytest.mark.integration


def test_the_packages_are_all_that_splitbrain_needs(tmp_path, monkeypatch):
    monkeypatch.setattr(packages, "_OPTIONAL_LIBRARIES", ("not-installed",))
    files = {**packages.read_splitbrain(), **packages.fetch_libraries(packages.list_libraries(), HERE, print)}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_bytes(content)
    program = "import splitbrain.harness.campaign.runner, rich.table, splitbrain.__main__ as entry; entry.main()"
    output = subprocess.check_output([sys.executable, "-S", "-c", program, "--version"], cwd=tmp_path, timeout=120)
    assert output.split() == [b"splitbrain", VERSION.encode()]


@pytest.fixture
def index(tmp_path, monkeypatch):
    """A directory from which alone pip installs, by the user's settings."""
    pytest.importorskip("pip")
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path))
    return tmp_path


def test_only_a_compiled_library_is_downloaded_for_another_python(index):
    click, msgspec = map(metadata.distribution, ("click", "msgspec"))
    name, tag = f"msgspec-{msgspec.version}", "cp313-cp313-manylinux_2_24_aarch64"
    with zipfile.ZipFile(index / f"{name}-{tag}.whl", "w") as wheel:
        wheel.writestr("msgspec/_core.so", "for ARM")
        wheel.writestr(f"{name}.dist-info/METADATA", msgspec.read_text("METADATA"))
        wheel.writestr(f"{name}.dist-info/WHEEL", f"Wheel-Version: 1.0\nRoot-Is-Purelib: false\nTag: {tag}")
        wheel.writestr(f"{name}.dist-info/RECORD", "")
    files = packages.fetch_libraries([click, msgspec], ARM, print)
    assert "click/core.py" in files
    assert [content for path, content in files.items() if path.endswith(".so")] == [b"for ARM"]


@pytest.mark.slow
def test_a_failed_download_names_the_library(index):
    with pytest.raises(UsageError, match="msgspec"):
        packages.fetch_libraries([metadata.distribution("msgspec")], ARM, print)
