"""`splitbrain init`: write an adapter, a campaign plan and a CI workflow to start from."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Annotated

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag
from splitbrain.harness.errors import UsageError
from splitbrain.harness.escape import short

_TEMPLATES = Path(__file__).with_name("init_templates")
_NAME_PATTERN = r"[A-Za-z][A-Za-z0-9_-]{0,39}"


def init_command(
    name: Annotated[str | None, Argument(metavar="[NAME]", help="The name of your system; kv by default.")] = None,
    as_json: Annotated[bool, Flag("--json", help="Print only a JSON object.")] = False,
) -> None:
    """Write a commented adapter, a campaign plan and a GitHub Actions workflow into the current directory.

    The adapter starts a placeholder server, so it can be run before you change it. Existing files are kept.
    """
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
    written, kept = [], []
    for template, path in paths.items():
        text = (_TEMPLATES / template).read_text(encoding="utf-8").replace("@NAME@", name)
        if obstacle := _create_file(path, text):
            kept.append(str(obstacle))
        else:
            written.append(str(path))
    next_command = f"splitbrain try {paths['adapter.py.in']}"
    terminal = Terminal(as_json)
    if as_json:
        terminal.document({"written": written, "kept": kept, "next": next_command})
        return
    terminal.lines(f"wrote {path}" for path in written)
    terminal.lines(f"kept {path}, which exists already" for path in kept)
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
