"""Logins that print something before they run a command, or instead."""

from __future__ import annotations

import asyncio

import pytest

from splitbrain.harness.errors import EnvironmentFailure
from support.machines.sshd import connected, namespace_machines, no_namespaces

pytestmark = [pytest.mark.local, pytest.mark.usefixtures("own_home")]


@pytest.fixture
def logging_in(tmp_path):
    """Return a function that returns a machine whose login runs a script first."""
    if (reason := no_namespaces()) is not None:
        pytest.skip(reason)
    with namespace_machines(("n1",), tmp_path) as machines:

        def logging_in(script):
            keys = machines["n1"].keys.directory / "user.pub"
            keys.write_text(rf'command="{script}; eval \"$SSH_ORIGINAL_COMMAND\"" {keys.read_text()}')
            return machines["n1"]

        yield logging_in


@pytest.mark.parametrize("script", ["echo Welcome", "printf Welcome; printf careful >&2"])
def test_a_greeting_is_no_part_of_any_output(logging_in, tmp_path, script):
    async def test(connection):
        await connection.upload({"folder/file": b"content"}, str(tmp_path))
        assert await connection.run("cat", f"{tmp_path}/folder/file") == "content"
        channel = await connection.open_channel("echo", "bye")
        assert await asyncio.to_thread(channel.receive) == b"bye\n"
        with pytest.raises(EnvironmentFailure, match=r": no output$"):
            await connection.run("false")

    connected(logging_in(script), test)


def test_a_login_that_only_talks_is_quoted(logging_in):
    with pytest.raises(EnvironmentFailure, match=r"runs no commands \(Please login as ubuntu\)"):
        connected(logging_in("echo Please login as ubuntu; exit"), lambda connection: connection.run("true"))
