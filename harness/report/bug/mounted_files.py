"""Copy the small text files that a Compose project mounts into a report, and list what the reader must supply."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from splitbrain.harness.compose.model.files import read_text
from splitbrain.harness.compose.model.network import replace_addresses
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.model.values import read_variable
from splitbrain.harness.report.bug.compose_restart import RestartPlan
from splitbrain.harness.report.bug.launch import Draft

_FOLDER = "mounted-files"
_MAX_ENTRIES = 100
"""A larger directory is more than its sender will read before publishing it."""
_KEY_SUFFIXES = (".key", ".pem", ".p12", ".pfx", ".jks", ".keytab", "keyfile")
_MACHINE_PATHS = ("/dev", "/proc", "/sys", "/etc/localtime", "/etc/timezone", "/etc/ssl/certs", "/lib/modules")
"""The reader's machine has its own."""
_IGNORED_NAMES = (".git", "__pycache__")
_OUTPUT_FILES = ("results.json", "reproduce.sh")
"""These mark the directories of runs and of reports, which often lie in a project that is mounted as a whole."""
_USUAL_MODES = (stat.S_IFREG | 0o644, stat.S_IFDIR | 0o755)


class MountedFiles:
    """The files that a project mounts, as a report ships them.

    In the model, `root` stands for the report's directory.
    """

    def __init__(self, draft: Draft, project: Project, plan: RestartPlan, root: str) -> None:
        self._draft = draft
        self._project = project
        self._renamed = plan.renamed
        self._replaced = plan.list_replaced_paths()
        self._root = root
        self._texts: dict[Path, str] = {}
        self._secrets: set[Path] = set()
        self._statuses: dict[Path, os.stat_result] = {}
        self._commands: list[str] = []
        self.notes: list[str] = []

    def write(self, model: Model) -> list[str]:
        """Let the model mount copies, write those, and return the commands that complete them. Raises OSError."""
        self._redirect_definitions(model, "secrets")
        self._redirect_definitions(model, "configs")
        for service in model["services"].values():
            for mount in service["volumes"]:
                if mount["type"] == "bind" and not _belongs_to_machine(mount):
                    mount["source"] = f"{self._root}/{self._add_tree(Path(mount['source']))}"

        # A credential that is recognized in one file may also be in another.
        values = self._draft.values
        values.add_files({str(copy): text for copy, text in self._texts.items()})
        for copy, text in self._texts.items():
            if text and self._secrets.intersection([copy, *copy.parents]) and values.hide(text) == text:
                self._withhold(copy, "it is a secret")
            else:
                self._commands += values.write_file(self._draft.directory / copy, text, is_for_container=True)
        return [*self._commands, *self._format_access()]

    def _redirect_definitions(self, model: Model, section: str) -> None:
        used = {use["source"] for service in model["services"].values() for use in service.get(section, ())}
        definitions = {}
        for name in sorted(used):
            definition = model[section][name]
            if "file" in definition:
                copy = self._add_tree(Path(definition["file"]))
            elif "environment" in definition:
                copy = Path(_FOLDER, section, name)
                self._texts[copy] = read_variable(self._project, definition["environment"])
            else:
                definitions[name] = definition
                continue
            definitions[name] = {"file": f"{self._root}/{copy}"}
            if section == "secrets":
                self._secrets.add(copy)
        model[section] = definitions

    def _locate(self, path: Path) -> Path:
        """Return the place of the copy, relative to the report. That of `../kv.conf` ends with `up-1/kv.conf`."""
        parts = Path(os.path.relpath(path, self._project.file.parent)).parts
        levels = parts.count("..")
        return Path(_FOLDER, f"up-{levels}" if levels else "project", *parts[levels:])

    def _add_tree(self, source: Path) -> Path:
        copy = self._locate(source)
        try:
            paths = list(islice(self._walk(source), _MAX_ENTRIES + 1))
            source.stat()
        except OSError:
            self._withhold(copy, "it could not be read")
            return copy
        if len(paths) > _MAX_ENTRIES:
            self._withhold(copy, f"it has more than {_MAX_ENTRIES} files")
            return copy

        self._add_entry(source, copy)
        for path in paths:
            inner = copy / path.relative_to(source)
            if path.name.startswith("."):  # such as `.netrc`
                self._note(f"The hidden `{inner}` is not included. If a service needs it, copy it there.")
            elif path.is_symlink():
                self._withhold(inner, "it is a symbolic link")
            else:
                self._add_entry(path, inner)
        return copy

    def _walk(self, directory: Path) -> Iterator[Path]:
        if not directory.is_dir() or directory in self._replaced:
            return
        for path in sorted(directory.iterdir()):
            is_output = any(os.path.exists(path / name) for name in _OUTPUT_FILES)
            if is_output or path == self._draft.directory.parent or path.name in _IGNORED_NAMES:
                continue
            yield path
            if not path.is_symlink() and not path.name.startswith("."):
                yield from self._walk(path)

    def _add_entry(self, path: Path, copy: Path) -> None:
        if copy in self._statuses:
            return
        status = self._statuses[copy] = path.stat()
        if path.is_dir():
            self._commands.append(self._draft.quote(["mkdir", "-p", str(copy)]))
            return
        text = read_text(path) if status.st_size else ""
        if text is None:
            self._withhold(copy, "it is not a small text file")
        elif path.name.endswith(_KEY_SUFFIXES) or "PRIVATE KEY" in text:
            self._withhold(copy, "it may contain a key")
        else:
            self._texts[copy] = replace_addresses(text, self._renamed)

    def _withhold(self, copy: Path, reason: str) -> None:
        self._note(f"`{copy}` is not included, since {reason}. Copy the original, or a substitute, to that path.")
        command = self._draft.quote(["require_file", str(copy)])
        if command not in self._commands:
            self._commands.insert(0, command)

    def _note(self, sentence: str) -> None:
        if sentence not in self.notes:
            self.notes.append(sentence)

    def _format_access(self) -> list[str]:
        """Return the commands that restore modes and owners, which do not survive the sending of a report."""
        modes = []
        owners = []
        for copy, status in sorted(self._statuses.items()):
            word = self._draft.values.quote(str(copy))
            if status.st_mode not in _USUAL_MODES:
                modes.append(f"chmod {status.st_mode & 0o777:o} {word}")
            parent = self._statuses.get(copy.parent)
            if parent is None or (parent.st_uid, parent.st_gid) != (status.st_uid, status.st_gid):
                owners.append(f"change_owner {status.st_uid}:{status.st_gid} {word}")
        return [*modes, *owners]


def _belongs_to_machine(mount: Model) -> bool:
    """Return whether a mount can stay as it is: it has neither the project's files, nor any that it could change."""
    source = Path(mount["source"])
    if source.is_char_device():
        return True
    is_general = any(map(source.is_relative_to, _MACHINE_PATHS)) and not source.is_relative_to("/dev/shm")
    return is_general and bool(mount.get("read_only"))
