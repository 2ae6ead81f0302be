"""Running a command inside a private namespace: exit codes, signals, and cleaning up."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.environments.local import namespaces
from splitbrain.harness.environments.local.users import has_other_users
from support.processes.waiting import eventually

DEADLINE_S = 30.0
NOBODY = 65534

REASON = namespaces.why_unavailable()
pytestmark = pytest.mark.skipif(
    REASON is not None or namespaces.is_inside(), reason=str(REASON or "already inside one")
)

_OUTER = (
    "import sys; from splitbrain.harness.environments.local.namespaces import reexecute\n"
    "sys.exit(reexecute(sys.argv[1:]))"
)


def outside(*argv: str) -> list[str]:
    """Start a process, which a test may kill, that runs `argv` inside a namespace."""
    return [sys.executable, "-c", _OUTER, *argv]


def started(*argv: str) -> subprocess.Popen[str]:
    return subprocess.Popen(outside(*argv), stdout=subprocess.PIPE, text=True)


def line(process: subprocess.Popen[str]) -> str:
    assert process.stdout is not None
    return process.stdout.readline().strip()


def processes_with(token: str) -> list[str]:
    """Return the processes on this machine with `token` on their command line."""
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        try:
            if token.encode() in (entry / "cmdline").read_bytes():
                found.append(entry.name)
        except OSError:  # it has just ended
            continue
    return found


@pytest.mark.parametrize(
    ("script", "code"), [("exit 0", 0), ("exit 7", 7), ("kill -KILL $$", 137), ("kill -INT $$", 130)]
)
def test_the_exit_code_is_that_of_the_command(script: str, code: int) -> None:
    assert namespaces.reexecute(["sh", "-c", script]) == code


@pytest.mark.integration
def test_a_process_knows_whether_it_is_inside() -> None:
    ask = "from splitbrain.harness.environments.local.namespaces import is_inside; exit(42 if is_inside() else 1)"
    assert namespaces.reexecute([sys.executable, "-c", ask]) == 42
    assert not namespaces.is_inside()


def test_a_leaked_variable_is_not_mistaken_for_a_namespace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SPLITBRAIN_NAMESPACE", "net:[1]")
    assert not namespaces.is_inside()


def test_the_network_is_private_with_loopback_up() -> None:
    here = os.readlink("/proc/self/ns/net")
    ask = (
        "import os, socket, sys; server = socket.create_server(('127.0.1.9', 7000));"
        "socket.create_connection(('127.0.1.9', 7000), 5); sys.exit(os.readlink('/proc/self/ns/net') == sys.argv[1])"
    )
    assert namespaces.reexecute([sys.executable, "-c", ask, here]) == 0


@pytest.mark.integration
@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_signals_are_forwarded_to_the_command(number: signal.Signals) -> None:
    name = number.name.removeprefix("SIG")
    with started(
        "sh", "-c", f"trap 'echo got {name}; exit 33' {name}; echo ready; while :; do sleep 0.05; done"
    ) as outer:
        assert line(outer) == "ready"
        outer.send_signal(number)
        assert line(outer) == f"got {name}"
        assert outer.wait(timeout=DEADLINE_S) == 33


@pytest.mark.integration
def test_a_command_killed_by_a_signal_has_the_exit_code_of_a_shell() -> None:
    with started("sh", "-c", "echo ready; exec sleep 600") as outer:
        assert line(outer) == "ready"
        outer.send_signal(signal.SIGTERM)
        assert outer.wait(timeout=DEADLINE_S) == 128 + signal.SIGTERM


@pytest.mark.integration
def test_killing_the_outer_process_kills_everything_inside() -> None:
    token = uuid.uuid4().hex
    script = f"setsid sh -c 'trap \"\" TERM HUP; sleep 600' {token} & echo ready; sleep 600"
    with started("sh", "-c", script, token) as outer:
        assert line(outer) == "ready"
        assert processes_with(token)
        outer.kill()
        assert outer.wait(timeout=DEADLINE_S) == -signal.SIGKILL
    eventually("nothing is left", lambda: not processes_with(token), DEADLINE_S)


@pytest.mark.integration
def test_nothing_outlives_the_command() -> None:
    token = uuid.uuid4().hex
    assert namespaces.reexecute(["sh", "-c", "setsid sleep 600 & exit 0", token]) == 0
    assert namespaces.reexecute(["sh", "-c", f"setsid sh -c 'sleep 600' {token} & exit 0"]) == 0
    eventually("nothing is left", lambda: not processes_with(token), DEADLINE_S)


@pytest.fixture(scope="module")
def readable_copy() -> Iterator[Path]:
    """Return a directory with a copy of the package that any user can read."""
    with tempfile.TemporaryDirectory(prefix="splitbrain-test-") as folder:
        Path(folder).chmod(0o755)
        shutil.copytree(Path(namespaces.__file__).parents[3], Path(folder, "splitbrain"))
        yield Path(folder)


def as_nobody(copy: Path, code: str, *prefix: str) -> subprocess.CompletedProcess[str]:
    """Run the code as an unprivileged user, without the libraries that are installed here."""
    if os.geteuid() != 0:
        pytest.skip("only root can become somebody else")
    if not Path("/usr/bin/python3").exists():
        pytest.skip("no Python that any user can run")
    nobody = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
    return subprocess.run(
        [*prefix, *nobody, "/usr/bin/python3", "-c", code],
        env={"PATH": "/usr/bin:/bin", "PYTHONPATH": str(copy)},
        cwd="/",
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )


@pytest.mark.integration
def test_it_works_without_root(readable_copy: Path) -> None:
    code = (
        "import sys; from splitbrain.harness.environments.local import namespaces\n"
        "print(namespaces.why_unavailable(), flush=True)\n"
        "script = 'id -u; iptables -w -N OURS && iptables -w -S OURS; exit 5'\n"
        "sys.exit(namespaces.reexecute(['sh', '-c', script]))"
    )
    ran = as_nobody(readable_copy, code)
    assert (ran.returncode, ran.stdout.split()) == (5, ["None", "0", "-N", "OURS"]), ran.stderr


_FORKING = """
import os, sys, threading
from splitbrain.harness.environments.local import namespaces, users
print("imported")
{preparation}
if (code := namespaces.enter(["sh", "-c", "echo executed; exit 6"])) is not None:
    sys.exit(code)
print(namespaces.is_inside(), os.getuid(), os.getppid(), os.system("iptables -w -N OURS"))
sys.exit(5)
"""


@pytest.mark.integration
@pytest.mark.parametrize(
    ("preparation", "outcome"),
    [
        ("", (5, "imported True 0 1 0")),
        ("threading.Thread(target=threading.Event().wait, daemon=True).start()", (6, "imported executed")),
        ("users.enter_user_namespace = lambda: os.close(-1)", (6, "imported executed")),
    ],
)
def test_a_process_enters_without_a_second_start_if_it_can(readable_copy: Path, preparation, outcome) -> None:
    ran = as_nobody(readable_copy, _FORKING.format(preparation=preparation))
    assert (ran.returncode, " ".join(ran.stdout.split())) == outcome, ran.stderr


SWITCH_USER = "chown 65534 file && setpriv --reuid=65534 --regid=65534 --groups=1 id -u"


@pytest.mark.integration
def test_root_can_switch_to_any_user(tmp_path: Path) -> None:
    if os.geteuid() != 0 or not has_other_users():
        pytest.skip("only the machine's root has all ids")
    (tmp_path / "file").touch()
    ran = subprocess.run(outside("sh", "-c", SWITCH_USER), cwd=tmp_path, capture_output=True, text=True, check=True)
    assert (ran.stdout, (tmp_path / "file").stat().st_uid) == ("65534\n", NOBODY)


@pytest.mark.integration
def test_a_user_with_subordinate_ids_can_switch_and_gets_the_files_back(readable_copy: Path, tmp_path: Path) -> None:
    if shutil.which("newuidmap") is None or not Path("/etc/subuid").exists():
        pytest.skip("no newuidmap: install the package uidmap")
    (tmp_path / "ids").write_text("nobody:300000:65536\n")
    mounts = f'mount --bind {tmp_path}/ids /etc/subuid && mount --bind {tmp_path}/ids /etc/subgid && exec "$@"'
    code = f"""
import os, tempfile
from splitbrain.harness.environments.local import namespaces, users
with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    namespaces.reexecute(["sh", "-c", "mkdir -p file/below && {SWITCH_USER}"])
    print(os.stat("file").st_uid)
    users.restore_ownership([directory])
    print(os.stat("file").st_uid)
"""
    ran = as_nobody(readable_copy, code, "unshare", "--mount", "sh", "-c", mounts, "sh")
    assert (ran.returncode, ran.stdout.split()) == (0, ["65534", "365533", str(NOBODY)]), ran.stderr


_NETWORKS = '''
import socket, subprocess, sys, threading
from splitbrain.harness.environments.local.network import NodeNetworks

made = []
thread = threading.Thread(target=lambda: made.append(NodeNetworks(9)))
thread.start()
thread.join()
(networks,) = made
first, *_, last = networks.addresses
serve = """if True:
    import socket
    own = socket.create_server(("", 7000))
    print("ready", flush=True)
    print(*(own.accept()[1][0] for _ in range(2)))"""
dial = f"import socket; socket.create_connection(('{last}', 7000), 5)"
command = [*networks.command_prefix(last), sys.executable, "-c", serve]
server = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
server.stdout.readline()
for where in (networks.command_prefix(first), []):
    subprocess.run([*where, sys.executable, "-c", dial], check=True)
print(last, server.communicate()[0], end="")
networks.close()
print(*(name for _, name in socket.if_nameindex()))
'''


@pytest.mark.integration
def test_nodes_have_networks_and_addresses_of_their_own_without_root(readable_copy: Path) -> None:
    code = (
        "import sys; from splitbrain.harness.environments.local import namespaces\n"
        f"sys.exit(namespaces.reexecute([sys.executable, '-c', {_NETWORKS!r}]))"
    )
    ran = as_nobody(readable_copy, code)
    assert ran.stdout.splitlines() == ["10.0.1.9 10.0.1.1 10.0.0.1", "lo"], ran.stderr
