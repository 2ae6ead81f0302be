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
        Flag(
            metavar="IMAGE",
            help="A Debian or Ubuntu image with your server and your client library. If the image has a python3, its "
            "version must be 3.11 or newer. The variable SPLITBRAIN_BASE_IMAGE sets the default.",
        ),
    ] = None,
    package: Annotated[
        list[str] | None,
        Flag(metavar="NAME", help="A Debian package to install in the image. Repeat the option for several packages."),
    ] = None,
    mount: Annotated[
        list[Path] | None,
        Flag(
            help="Another file or directory that the container may read and write. Repeat the option for several paths."
        ),
    ] = None,
    variable: Annotated[
        list[str] | None,
        Flag(
            metavar="NAME",
            help="An environment variable to pass to the container and its nodes, as NAME or NAME=VALUE. Repeat the "
            "option for several variables. Your other variables stay outside, except for those in SPLITBRAIN_PASS_ENV, "
            "the terminal's settings, the time zone and a few of splitbrain's own.",
        ),
    ] = None,
) -> None:
    """Run another command in a Linux container, with --env local. This needs Docker, but your machine need not run
    Linux.

        splitbrain container run --system kv_adapter.py --nodes 3
        splitbrain container --package etcd-server run --system etcd

    The options of this command come before COMMAND. The output and the exit code come from COMMAND.

    The container has this installation of splitbrain. It shares the working directory, the store and the files that
    COMMAND names, at the same paths. It has no network, and cannot run Compose projects or `splitbrain serve`. It is
    not a sandbox for code that you do not trust.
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
