"""Runs of other revisions replay with the current checks, and the replay says why it is not the recorded run."""
import tarfile
from pathlib import Path

from kit import cli_json

for revision in (7, 8, 9):
    with tarfile.open(Path(__file__).with_name(f"revision_{revision}.tar.xz")) as archive:
        archive.extractall(str(revision), filter="data") if hasattr(tarfile, "data_filter") else archive.extractall(str(revision))

    assert cli_json("show", f"{revision}/stored")["verdict"] == "valid"
    replay = cli_json("replay", f"{revision}/stored", code=(0, 2))
    assert replay["runs"][0]["verdict"] == "valid"
    assert replay["revision"]["recorded"] == revision < replay["revision"]["replayed"]
    assert replay["verdict"] == "valid" or f"revision {revision}" in replay["causes"][0]
