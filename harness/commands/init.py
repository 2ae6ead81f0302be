"""`splitbrain init`: write an adapter, a campaign plan and a CI workflow to start from, or else a client."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated, NamedTuple

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag
from splitbrain.harness.definition.options import join_alternatives
from splitbrain.harness.errors import UsageError
from splitbrain.harness.safety.escape import shell, short
from splitbrain.harness.systems import choose_system
from splitbrain.harness.systems.names import split_compose_files

_TEMPLATES = Path(__file__).with_name("init_templates")
_NAME_PATTERN = r"[A-Za-z][A-Za-z0-9_-]{0,39}"
_CLIENT = "splitbrain-client"


class _Skeleton(NamedTuple):
    """A client to complete. `markers` are files of a project in its language. `files` has a name for each template."""

    markers: Sequence[str]
    files: Mapping[str, str]
    build: str
    command: Sequence[str]


_SKELETONS = {
    "go": _Skeleton(
        ["go.mod"],
        {"client.go.in": "main.go"},
        f"go build -o {_CLIENT}/client {_CLIENT}/main.go",
        [f"./{_CLIENT}/client"],
    ),
    "rust": _Skeleton(
        ["Cargo.toml"],
        {"client.rs.in": "main.rs", "Cargo.toml.in": "Cargo.toml"},
        f"cargo build --manifest-path {_CLIENT}/Cargo.toml",
        [f"./{_CLIENT}/target/debug/client"],
    ),
    "java": _Skeleton(
        ["pom.xml", "build.gradle", "build.gradle.kts"],
        {"Client.java.in": "Client.java"},
        f"javac {_CLIENT}/Client.java",
        ["java", "-cp", _CLIENT, "Client"],
    ),
}


def init_command(
    name: Annotated[str | None, Argument(metavar="[NAME]", help="The name of your system. The default is kv.")] = None,
    compose: Annotated[
        str | None,
        Flag(
            metavar="FILE",
            help="Instead of writing an adapter, print the section x-splitbrain for this Compose file, and write a "
            "client for you to complete.",
        ),
    ] = None,
    language: Annotated[
        str | None,
        Flag(
            metavar="LANGUAGE",
            help="With --compose: the language of the client, which is go, rust or java. The default is the project's "
            "language, or else go.",
        ),
    ] = None,
    as_json: Annotated[bool, Flag("--json", help="Print only a JSON object.")] = False,
) -> None:
    """Write a commented adapter, a campaign plan and a GitHub Actions workflow into the current directory.

        splitbrain init kv
        splitbrain init --compose docker-compose.yml

    The adapter starts a placeholder server, so you can run the adapter before you change it. Existing files are never
    overwritten.
    """
    if compose is not None and name is not None:
        raise UsageError(f"NAME {short(repr(name))}: with --compose, no adapter is written; leave it out")
    if compose is not None:
        _init_compose(compose, language, Terminal(as_json))
        return
    if language is not None:
        raise UsageError("--language: only with --compose FILE")
    name = "kv" if name is None else name
    if not re.fullmatch(_NAME_PATTERN, name):
        raise UsageError(f"NAME {short(repr(name))}: use up to 40 letters, digits, - and _, beginning with a letter")
    # The suffixes keep a name such as `redis` from hiding the module of the system's client library.
    paths = {
        "adapter.py.in": Path(f"{name}_adapter.py"),
        "placeholder.py.in": Path(f"{name}_placeholder.py"),
        "campaign.toml.in": Path(f"{name}_campaign.toml"),
        "workflow.yml.in": Path(f".github/workflows/splitbrain-{name}.yml"),
    }
    _write_templates(paths, name, Terminal(as_json), f"splitbrain try {paths['adapter.py.in']}")


def _init_compose(file: str, language: str | None, terminal: Terminal) -> None:
    """Write a client beside the Compose file, and print the section that names it."""
    from splitbrain.harness.compose.guess.section import suggest_section
    from splitbrain.harness.compose.model.guard import warn_of_omitted_files
    from splitbrain.harness.compose.model.project import Project

    choose_system(None, file)
    if language not in (None, *_SKELETONS):
        raise UsageError(f"--language {short(str(language))}: must be {join_alternatives(_SKELETONS)}")
    project = Project.load(*map(Path, split_compose_files(file)))
    warn_of_omitted_files(project)
    directory = Path(os.path.relpath(project.file.parent.resolve()))
    used = (
        name for name, skeleton in _SKELETONS.items() if any((directory / file).exists() for file in skeleton.markers)
    )
    skeleton = _SKELETONS[language or next(used, "go")]
    paths = {template: directory / _CLIENT / name for template, name in skeleton.files.items()}
    build = skeleton.build if directory == Path() else f"(cd {shell(str(directory))} && {skeleton.build})"
    section = suggest_section(project, skeleton.command)
    _write_templates(paths, "", terminal, f"{build} && splitbrain try --compose {shell(file)}", section)


def _write_templates(
    paths: Mapping[str, Path], name: str, terminal: Terminal, next_command: str, section: str | None = None
) -> None:
    """Write each template to its path, and print what was done and what comes next."""
    written = []
    kept = []
    for template, path in paths.items():
        text = (_TEMPLATES / template).read_text(encoding="utf-8").replace("@NAME@", name)
        if obstacle := _create_file(path, text):
            kept.append(str(obstacle))
        else:
            written.append(str(path))
    if terminal.json:
        terminal.document(
            {"written": written, "kept": kept, "next": next_command, **({"section": section} if section else {})}
        )
        return
    terminal.lines(f"wrote {path}" for path in written)
    terminal.lines(f"kept {path}, which exists already" for path in kept)
    if section is not None:
        terminal.lines(["check this section, and use it in the Compose file:", "", *section.split("\n")])
        terminal.lines(["`splitbrain try` completes the section, even before you have completed and built the client"])
    terminal.lines([f"next: {next_command}"])


def _create_file(path: Path, text: str) -> Path | None:
    """Create a file and its directories, or return the file or link that is in the way. Raises `UsageError`."""
    try:
        for directory in reversed(path.parents):
            if directory.is_symlink() or (directory.exists() and not directory.is_dir()):
                return directory
            directory.mkdir(exist_ok=True)
        file = path.open("x", encoding="utf-8")  # also refuses a link whose target does not exist
        try:
            with file:
                file.write(text)
        except BaseException:
            path.unlink()  # or the next attempt would keep a part of the file
            raise
    except FileExistsError:
        return path
    except OSError as error:
        raise UsageError(f"cannot write {path}: {error.strerror}; run this in a directory you can write to") from error
    return None
