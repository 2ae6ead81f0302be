"""`splitbrain container`: its options, and its steps in order."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import click
from click.exceptions import Exit

from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Argument, Flag
from splitbrain.harness.commands.container import launch
from splitbrain.harness.commands.container.arguments import build_inner_command, select_variables
from splitbrain.harness.commands.container.client import find_engine
from splitbrain.harness.commands.container.image import ensure_image
from splitbrain.harness.commands.container.mounts import select_mounts
from splitbrain.harness.errors import INTERRUPTED, InterruptedElsewhere


def container_command(
    command: Annotated[
        list[str] | None, Argument(metavar="COMMAND...", help="A command of splitbrain, or pytest, with its arguments.")
    ] = None,
    base_image: Annotated[
        str | None,
        Flag(metavar="IMAGE", help="A Debian or Ubuntu image with your server and your client library."),
    ] = None,
    package: Annotated[
        list[str] | None, Flag(metavar="NAME", help="A Debian package to install in the image; repeatable.")
    ] = None,
    mount: Annotated[
        list[Path] | None, Flag(help="Another file or directory to share with the container; repeatable.")
    ] = None,
    variable: Annotated[
        list[str] | None,
        Flag(metavar="NAME", help="An environment variable to pass on, as NAME or NAME=VALUE; repeatable."),
    ] = None,
) -> None:
    """Run another command in a Linux container, with --env local. This needs Docker, and also works without Linux.

    For example: `splitbrain container run --system kv.py --nemesis partition,kill`. The options below come before
    COMMAND.

    The container has this installation of splitbrain. It shares the working directory, the store and the files that
    COMMAND names, at the same paths. The output and the exit code are those of COMMAND.
    """
    terminal = Terminal()
    application = click.get_current_context().find_root().command
    assert isinstance(application, click.Group)
    inner = build_inner_command(command or [], application.commands)
    variables = select_variables(variable or [])
    engine = find_engine()
    mounts = select_mounts((command or [])[1:], mount or [])

    image = ensure_image(base_image, package or [], terminal.say)
    container = launch.probe(launch.Container(engine, image, mounts, variables), terminal.say)
    code = launch.run(container, inner)
    if code == INTERRUPTED:
        raise InterruptedElsewhere
    raise Exit(code)
