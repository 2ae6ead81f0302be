"""Create the user namespace of the `local` environment, with as many user and group ids as the machine allows.

    caller                                   ids in the namespace
    root                                     all of the machine's, unchanged
    a user in /etc/subuid, with newuidmap    the user as root, and the subordinate ids from 1 upwards
    any other user                           only the user, as root

A program can switch to another user only if that user's id is mapped. See user_namespaces(7).
"""

from __future__ import annotations

import os
import pwd
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from splitbrain.harness.agent.deadline import run_patiently

_CLONE_NEWUSER = 0x10000000
_TIMEOUT_S = 5.0
_CHOWN_TIMEOUT_S = 120.0


class UserNamespace(NamedTuple):
    """The prefix that runs a command as root of a namespace, and the descriptors that the command has to inherit."""

    command_prefix: Sequence[str]
    descriptors: Sequence[int] = ()
    ids: str | None = None
    """A description of the mapped ids; None if there is only one."""


SINGLE_ID = UserNamespace(("unshare", "--user", "--map-root-user"))


@contextmanager
def open_user_namespace() -> Iterator[UserNamespace]:
    """Yield a new namespace with all ids that this user may map, or else `SINGLE_ID`."""
    try:
        descriptor = _create_with_many_ids()
    except (OSError, LookupError, ValueError, subprocess.SubprocessError):
        descriptor = None
    if descriptor is None:
        yield SINGLE_ID
        return
    try:
        prefix = ("nsenter", f"--user=/proc/self/fd/{descriptor}", "--preserve-credentials")
        yield UserNamespace(prefix, (descriptor,), "subordinate ids from /etc/subuid" if os.geteuid() else "all ids")
    finally:
        os.close(descriptor)


def enter_user_namespace() -> None:
    """Move this process, which must have only one thread, into such a namespace as its root. Raises OSError."""
    from splitbrain.harness.agent import libc

    with open_user_namespace() as namespace:
        if namespace.descriptors:
            libc.call("setns", namespace.descriptors[0], _CLONE_NEWUSER)
            return
    settings = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    libc.call("unshare", _CLONE_NEWUSER)
    for name, text in settings.items():
        Path("/proc/self", name).write_text(text, encoding="ascii")


def _create_with_many_ids() -> int | None:
    """Return a descriptor of a new namespace with more than one id, or None if this user has only one."""
    is_root = os.geteuid() == 0
    if is_root and not has_other_users():
        return None
    subordinate = {} if is_root else {kind: _find_subordinate_range(kind) for kind in ("uid", "gid")}
    # Only a process outside the namespace may map several ids, so another one holds the namespace meanwhile.
    holder_command = ["unshare", "--user", "sh", "-c", "echo; read end"]
    pipe = subprocess.PIPE
    with subprocess.Popen(holder_command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL) as holder:
        assert holder.stdout is not None
        if not holder.stdout.readline():
            return None
        for kind, own_id in (("uid", os.geteuid()), ("gid", os.getegid())):
            if is_root:
                identity = "".join(f"{first} {first} {count}\n" for first, _, count in _read_id_map(kind))
                Path(f"/proc/{holder.pid}/{kind}_map").write_text(identity, encoding="ascii")
            else:
                command = [f"new{kind}map", *map(str, (holder.pid, 0, own_id, 1, 1, *subordinate[kind]))]
                run_patiently(command, _TIMEOUT_S, check=True)
        return os.open(f"/proc/{holder.pid}/ns/user", os.O_RDONLY)


def _find_subordinate_range(kind: str) -> tuple[int, int]:
    """Return the first id and the size of this user's largest range in /etc/subuid or /etc/subgid.

    Raises ValueError if there is none.
    """
    owners = (pwd.getpwuid(os.geteuid()).pw_name, str(os.geteuid()))
    entries = [line.split(":") for line in Path(f"/etc/sub{kind}").read_text(encoding="utf-8").splitlines()]
    return max(((int(entry[1]), int(entry[2])) for entry in entries if entry[0] in owners), key=lambda ids: ids[1])


def _read_id_map(kind: str) -> list[tuple[int, ...]]:
    """Return the ranges of this process's namespace: the first id inside, the first id outside, and their number."""
    lines = Path(f"/proc/self/{kind}_map").read_text(encoding="ascii").splitlines()
    return [tuple(map(int, line.split())) for line in lines]


def has_other_users() -> bool:
    """Return whether the namespace of this process has more than one user id."""
    return sum(count for _, _, count in _read_id_map("uid")) > 1


def restore_ownership(directories: Sequence[str]) -> None:
    """Give this user the files that its subordinate ids own below the directories, so that it can remove them.

    Works inside and outside the namespace. Does nothing for the machine's root, who can remove any file.
    """
    is_machine_root = os.geteuid() == 0 and _read_id_map("uid")[0][1] == 0
    if is_machine_root or not directories:
        return
    with suppress(OSError, subprocess.SubprocessError), open_user_namespace() as namespace:
        if namespace.ids is not None:
            command = [*namespace.command_prefix, "chown", "-RPh", "0:0", "--", *directories]
            run_patiently(command, _CHOWN_TIMEOUT_S, pass_fds=namespace.descriptors)
