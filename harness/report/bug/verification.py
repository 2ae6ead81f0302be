"""Run a report's script, in private namespaces and within a time limit, to see whether it shows the failure."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import IO, Literal, NamedTuple

from splitbrain.harness.environments.local.users import open_user_namespace, restore_ownership
from splitbrain.harness.report.bug.reproducer import SCRIPT
from splitbrain.harness.report.bug.support import check

Outcome = Literal["reproduced", "not reproduced", "not tried"]

_NAMESPACES = ("unshare", "--net", "--ipc", "--pid", "--kill-child", "--mount-proc")
_MAX_OUTPUT_BYTES = 1 << 16
_END_TIMEOUT_S = 10
_PROXY_NAMES = ("http_proxy", "https_proxy", "all_proxy", "grpc_proxy")
_PROXIES = dict.fromkeys([*_PROXY_NAMES, *map(str.upper, _PROXY_NAMES)], "http://127.0.0.1:9")
"""A reader may have proxies. Nothing listens on this port in the private network, so a script that uses them fails."""

_INIT = f"""
# Saved data may name the paths that it had in the run.
for directory in "$1" "$PWD"; do
    mount --no-mtab --bind --read-only "$directory" "$directory" || exit 2
done
ip link set lo up || exit 2
touch "$TMPDIR/started"
sh "$PWD/{SCRIPT}" &
script=$!
# The input ends at the time limit, and also if splitbrain is killed.
exec 3<&0
{{ read -r _ <&3; kill -s KILL $script; }} &
wait $script 2>/dev/null
"""
"""Process 1 of the namespaces. When it exits, the kernel ends all other processes in them."""


class Verification(NamedTuple):
    """The result of running a report's script. `reason` is a clause, and `output` is what the script has printed."""

    outcome: Outcome
    reason: str
    output: Sequence[str] = ()


def verify(report: Path, run: Path, variables: Mapping[str, str], limit_s: float) -> Verification:
    """Run the script with only these variables, `PATH` and useless proxies. It makes its own copy of the report."""
    if sys.platform != "linux":
        return Verification("not tried", "private namespaces need Linux")
    with TemporaryDirectory(prefix="splitbrain-verify-", dir=os.environ.get("TMPDIR", "/var/tmp")) as scratch:
        os.chmod(scratch, 0o711)  # a node may switch to another user
        # Our Python has the libraries of the user's client.
        path = [os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath), "/usr/sbin", "/sbin"]
        environment = {**_PROXIES, **variables, "PATH": os.pathsep.join(path), "TMPDIR": scratch}
        with Path(scratch, "output").open("w+b") as output:
            try:
                status = _run_isolated(report, run, environment, output, limit_s)
            except FileNotFoundError as error:
                return Verification("not tried", f"{error.filename} is not installed; install util-linux")
            finally:
                restore_ownership([scratch])
            output.seek(max(0, output.seek(0, os.SEEK_END) - _MAX_OUTPUT_BYTES))
            lines = output.read().decode(errors="replace").splitlines()
        has_started = Path(scratch, "started").exists()

    lines = [re.sub(rf"{re.escape(scratch)}/reproduce\.\w+/", "", line) for line in lines]
    last_line = lines[-1] if lines else "it printed nothing"
    if status is None:
        return Verification("not reproduced", "it did not finish within the time limit", lines)
    if not has_started:
        advice = "install iproute2, and allow unprivileged user namespaces or run as root"
        return Verification("not tried", f"no private namespaces could be created ({last_line}); {advice}")
    reason = last_line.removeprefix(f"{check.LABELS.get(status)}: ")
    is_reproduced = status == check.REPRODUCED and reason != last_line
    return Verification("reproduced" if is_reproduced else "not reproduced", reason, lines)


def _run_isolated(
    report: Path, run: Path, environment: Mapping[str, str], output: IO[bytes], limit_s: float
) -> int | None:
    """Return the script's exit status, or None after the time limit."""
    with open_user_namespace() as users:
        process = subprocess.Popen(
            [*users.command_prefix, *_NAMESPACES, "sh", "-c", _INIT, "sh", run.resolve()],
            cwd=report,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
            pass_fds=users.descriptors,
            start_new_session=True,
        )
    try:
        return process.wait(limit_s)
    except subprocess.TimeoutExpired:
        return None
    finally:
        with suppress(subprocess.TimeoutExpired):
            process.communicate(timeout=_END_TIMEOUT_S)  # this closes its input
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait(_END_TIMEOUT_S)
