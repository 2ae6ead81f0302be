"""Keep secrets out of a bug report, and let its script put them back.

Logs and prose get `$NAME` in place of a value. Commands and files refer to variables that the reader exports. Since all
of this rests on heuristics, the finished report is searched, and only that search says what was left out.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.nodes.variables import omit_basic, read_passed_variables
from splitbrain.harness.report.bug.leaks import LeakSearch
from splitbrain.harness.report.bug.shell_words import SUPPORT, ShellWords
from splitbrain.harness.report.bug.support.clients import is_proxy_variable
from splitbrain.harness.safety.escape import short
from splitbrain.harness.safety.hiding import Secrets, replace_secrets
from splitbrain.harness.safety.matching import Matcher
from splitbrain.harness.safety.secrecy import Secrecy, is_incidental, is_secret
from splitbrain.harness.stored_runs.occurrences import read_occurrences
from splitbrain.harness.stored_runs.run import SavedResults
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.description import NodeDescription
from splitbrain.harness.systems.values import gather_values

_TEMPLATES = "templates"
_VARIABLE_READ = r"""(?ai)(?:env(?:iron)?(?:\[|\(|\.get\()\s*["']|\.env\.|\$\{?)([a-z_]\w*)"""
"""Such as `os.environ["NAME"]`, `getenv('NAME')`, `process.env.NAME` and `$NAME`."""


class Search(NamedTuple):
    """What the search of a finished report has found."""

    leaks: dict[str, list[str]]
    """The names of the secrets in each file, such as `n1/crash-1.tar.gz (data/config)`."""
    unsearched: list[str]
    """The files that could not be searched completely."""
    left_out: list[str]
    """The names of the values that were replaced somewhere, and are nowhere. Empty if anything is unsearched."""
    to_check: list[str]
    """The files that a person should read, since they may have a secret in a form that is not known here."""


class Values:
    """The values for the report in `directory`, where the nodes' directories lie. Raises `UsageError`."""

    def __init__(
        self,
        system: System,
        nodes: Sequence[NodeDescription],
        run: Path,
        results: SavedResults,
        directory: Path,
        client: str | None = None,
    ) -> None:
        self._directory = directory
        self._inventory = gather_values(system, nodes, client)
        self._stored = read_occurrences(run, results.variables, self._inventory)
        self._words = ShellWords(self._inventory, directory)
        self._node_variables = {name for node in nodes for name in node.read_variables()}
        self._hidden: set[str] = set()
        self._copies: set[Path] = set()
        self._exported: set[str] = set()
        self._passed_in_run = results.passed_variables
        self._create_matchers()
        self.needed = self._words.needed
        """The variables that the reader must export, with the values that they have here."""

    def _create_matchers(self) -> None:
        inventory = self._inventory
        report = self._words.report
        self._in_prose = Secrets([report, *inventory.values, *self._stored])
        # A stored run is untrusted, so it has no say in the commands or in their variables.
        self._in_commands = Matcher([report, *inventory.select(Secrecy.POSSIBLE, Secrecy.CERTAIN)])
        self._in_source = Matcher(inventory.select(Secrecy.CERTAIN))

    def hide(self, text: str) -> str:
        """Return prose or a line of a log, with `$NAME` for each value."""
        replacements = self._in_prose.find(text)
        self._hidden.update(replacement.value.variable.name for replacement in replacements)
        return replace_secrets(text, replacements)

    def quote(self, word: str) -> str:
        """Return a word for a POSIX shell in one line, with `"$NAME"` for values and `"$REPORT"` for the directory."""
        self._pass_on_variables(word)
        return self._words.quote(word, self._in_commands)

    def format_variables(self, node: NodeDescription) -> list[str]:
        """Return the node's variables as arguments for `env`."""
        return [f"{self.quote(name)}={self.quote(str(value))}" for name, value in node.read_variables().items()]

    def add_files(self, texts: Mapping[str, str]) -> None:
        """From now on, also hide the credentials in the files with these names and texts."""
        for name, text in texts.items():
            self._inventory.add_file(name, text)
        self._create_matchers()

    def write_file(
        self, path: Path, text: str, *, is_source: bool = False, is_for_container: bool = False
    ) -> list[str]:
        """Write a file of the report, or else a script that prints it. Return the commands that complete the file.

        `is_source` says that it is a copy of the adapter's code. A container inherits no variables of the shell.
        """
        matcher = self._in_commands
        if is_source:
            self.add_files({path.name: text})
            matcher = self._in_source
        if not is_for_container:
            self._pass_on_variables(text, is_source=is_source)

        name = str(path.relative_to(self._directory))
        if not matcher.find(text) and not matcher.find(name):
            _write(path, text)
            self._copies.add(path)
            return []

        # `printf` is built into the shell, so its argument may have any length. But no word can hold a NUL.
        words = [self._words.quote(part, matcher, keeps_lines=True) for part in text.split("\0")]
        template = self._directory / _TEMPLATES / f"{self.hide(name)}.sh"
        _write(template, "printf '\\000'\n".join(f"printf %s {word}\n" for word in words))
        self._copies.add(template)
        create_directory = f"mkdir -p {self.quote(str(path.parent))}"
        return [f"{create_directory} && sh {self.quote(str(template))} > {self.quote(str(path))}"]

    def _pass_on_variables(self, code: str, *, is_source: bool = False) -> None:
        """Let the script have those variables of this shell that the code reads."""
        names = os.environ.keys() & re.findall(_VARIABLE_READ, code)
        # A program may also read its variables in a loop over their names.
        quoted = os.environ.keys() & re.findall(r"""["']([A-Z][A-Z\d_]+)["']""", code)
        names |= {name for name in quoted if self._in_commands.find(os.environ[name])}
        if not is_source:
            names -= self._node_variables
        for name in sorted(names):
            value = os.environ[name]
            if is_proxy_variable(name) or (is_incidental(name) and not is_secret(name, value)):
                continue
            self._export(name, value)

    def _export(self, name: str, value: str) -> None:
        self._exported.add(name)
        if is_secret(name, value) or self._in_commands.find(value):
            self.needed[name] = value
        else:
            self._words.set_default(name, self._words.quote(value, self._in_commands))

    def export_node_variables(self) -> list[str]:
        """Let the script have the variables that the user passes to nodes. Return all names that its nodes inherit.

        The stored run can only narrow the names. A run that recorded none gave its nodes the whole shell.
        """
        for name, value in read_passed_variables().items():
            if name.isidentifier() and name in omit_basic(self._passed_in_run or ()):
                self._export(name, value)
        names = self._exported | self.needed.keys()
        return sorted(names if self._passed_in_run is None else names.intersection(self._passed_in_run))

    def format_preamble(self) -> list[str]:
        """Return the commands that check and derive the variables of all words and files so far. They need `REPORT`."""
        return self._words.format_preamble()

    def list_files_to_check(self) -> list[str]:
        """Return the copies of the user's files, and the archives of the nodes' data."""
        paths = {*self._copies, *self._directory.glob("*/*.tar.gz")}
        names = (str(path.relative_to(self._directory)) for path in paths if path.is_file() and path.stat().st_size)
        return sorted(short(self.hide(name)) for name in names)

    def search(self) -> Search:
        """Search all that is in the directory now."""
        replaced = self._hidden | self._words.replaced | self.needed.keys()
        known = [*self._inventory.values, *self._stored]
        values = [value for value in known if value.secrecy is not Secrecy.PERSONAL or value.name in replaced]
        search = LeakSearch(values)
        if values:
            search.search_directory(self._directory)

        leaks = {}
        absent = {value.variable.name for value in values if value.secrecy is not Secrecy.PERSONAL}
        for place, found in search.found.items():
            if place.startswith(f"{SUPPORT}/"):  # splitbrain's own code can have a value only by coincidence
                continue
            absent -= {value.variable.name for value in found}
            secrets = {value.variable.name for value in found if value.secrecy is not Secrecy.PERSONAL}
            if secrets:
                leaks[short(self.hide(place))] = sorted(secrets)
        unsearched = sorted(short(self.hide(place)) for place in search.unsearched)
        left_out = [] if unsearched else sorted(replaced & absent)
        return Search(leaks, unsearched, left_out, self.list_files_to_check())


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(text.encode(errors="surrogateescape"))
