"""Nodes that are systemd units, with a fake systemctl that keeps one process."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from splitbrain.harness.agent.log_search.journal import search_journal
from splitbrain.harness.agent.processes.systemd import SystemdService
from splitbrain.harness.environments.ssh import installation
from support.processes.waiting import eventually

DEADLINE_S = 20.0
_FAKE = """#!/bin/sh
# A systemd with one unit, whose main pid is in a file. Like `Restart=always`, it replaces a process that was killed.
cd "$(dirname "$0")"
for unit; do :; done
[ "$unit" = demo ] || { echo "Unit $unit not found." >&2; exit 5; }
alive() { [ -s pid ] && kill -0 "$(cat pid)" 2>/dev/null; }
launch() { setsid sleep 600 >/dev/null 2>&1 & echo $! >pid; }
case $1 in
start)
    [ ! -e limit-hit ] || { echo "Start request repeated too quickly." >&2; exit 1; }
    [ ! -e late ] || [ "$2" = --no-block ] || { echo "A timeout was exceeded." >&2; exit 1; }
    alive || launch ;;
reset-failed) rm -f limit-hit ;;
stop) ! alive || kill -9 "$(cat pid)"; : >pid ;;
show) [ ! -s pid ] || alive || launch; cat pid 2>/dev/null || echo 0 ;;
is-active) alive ;;
kill) alive && kill -CONT "$(cat pid)" ;;
esac
"""


@pytest.fixture
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    program = tmp_path / "bin" / "systemctl"
    program.parent.mkdir()
    program.write_text(_FAKE)
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    yield program
    subprocess.run([program, "stop", "demo"], check=True, timeout=DEADLINE_S)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    """Return a directory in which the clean-up script believes."""
    made = tmp_path / "splitbrain-12345678" / "nodes" / "n1"
    create = ["sh", "-euc", installation._CREATE_DIRECTORY_SCRIPT, "sh", made.parents[1]]
    subprocess.run(create, check=True, timeout=DEADLINE_S)
    made.mkdir(parents=True)
    return made


def clean(directory: Path) -> list[str]:
    script = Path(installation.__file__).with_name("clean.sh").read_bytes()
    command = ["sh", "-s", directory.parents[1], "SB-12345678-"]
    done = subprocess.run(command, input=script, capture_output=True, check=True, timeout=DEADLINE_S)
    return done.stdout.decode().splitlines()


def is_active() -> bool:
    return subprocess.run(["systemctl", "is-active", "demo"], check=False, timeout=DEADLINE_S).returncode == 0


@pytest.mark.integration
def test_a_unit_is_started_killed_and_paused_and_becomes_what_it_was(systemd: Path, directory: Path) -> None:
    subprocess.run(["systemctl", "start", "demo"], check=True, timeout=DEADLINE_S)
    service = SystemdService("demo", directory)
    first = service.state()
    assert first is not None
    service.start([], directory, directory, {})
    assert service.state()._replace(code=first.code) == first, "it was running"
    assert service.pause(DEADLINE_S) == first.pid
    assert SystemdService("demo", directory).state().code == "T", "a second agent finds it"
    service.resume(DEADLINE_S)
    assert service.kill(DEADLINE_S) == first.pid
    assert service.state() is None, "nobody starts it again"
    assert service.kill(DEADLINE_S) is None
    assert clean(directory)[0] == "start of demo"
    assert is_active()


@pytest.mark.integration
def test_a_unit_is_shut_down_by_systemd_which_does_not_replace_it(systemd: Path, directory: Path) -> None:
    subprocess.run(["systemctl", "start", "demo"], check=True, timeout=DEADLINE_S)
    service = SystemdService("demo", directory)
    service.terminate()
    eventually("the unit's process has ended", lambda: service.state() is None, DEADLINE_S)
    assert not is_active()
    assert clean(directory)[0] == "start of demo"


@pytest.mark.integration
def test_a_unit_that_was_not_running_is_stopped_in_the_end(systemd: Path, directory: Path) -> None:
    service = SystemdService("demo", directory)
    assert service.state() is None
    service.start([], directory, directory, {})
    assert service.state() is not None
    service.signal(signal.SIGSTOP)
    assert clean(directory)[0] == "stop of demo"
    assert not is_active()
    assert clean(directory) == []


@pytest.mark.integration
@pytest.mark.parametrize("trouble", ["limit-hit", "late"])
def test_a_unit_starts_that_was_started_often_or_is_ready_late(systemd: Path, directory: Path, trouble: str) -> None:
    subprocess.run(["systemctl", "start", "demo"], check=True, timeout=DEADLINE_S)
    service = SystemdService("demo", directory)
    for start in (lambda: service.start([], directory, directory, {}), lambda: clean(directory)):
        service.kill(DEADLINE_S)
        systemd.with_name(trouble).touch()
        start()
        assert is_active()


def test_a_panic_is_found_in_the_journal_after_systemd_has_restarted_the_unit(systemd: Path, directory: Path) -> None:
    report = ["panic: lost a term", "goroutine 1 [running]:", "main.main()", "\t/kv/main.go:7 +0x1"]
    entries = []
    for pid, lines in enumerate([[*report, "serving"], report, []], 1):
        entries += [{"_SYSTEMD_INVOCATION_ID": f"i{pid}", "_PID": str(pid), "MESSAGE": line} for line in lines]
        entries += [{"INVOCATION_ID": f"i{pid}", "EXIT_CODE": "exited", "EXIT_STATUS": "2", "COMMAND": "ExecStart"}]
    journal = "\n".join(json.dumps({"__REALTIME_TIMESTAMP": "1", **entry}) for entry in entries)
    systemd.with_name("journalctl").write_text(f"#!/bin/sh\ncat <<'END'\n{journal}\nEND\n")
    systemd.with_name("journalctl").chmod(0o755)
    exits = SystemdService("demo", directory).unexpected_exits()
    assert [(ending.pid, ending.code, ending.panic.message) for ending in exits] == [(2, 2, report[0])]


def test_the_journal_can_show_a_fatal_line_but_not_its_absence(systemd: Path) -> None:
    systemd.with_name("journalctl").write_text("#!/bin/sh\necho ready; echo 'panic: bad index'\n")
    systemd.with_name("journalctl").chmod(0o755)
    assert [match.text for match in search_journal("demo", 1, ["^panic"]).matches] == ["panic: bad index"]
    assert search_journal("demo", 1, ["absent"]).omissions


def test_a_step_of_cleaning_that_fails_stops_no_other_and_can_be_repeated(systemd: Path, directory: Path) -> None:
    (directory / "found.service").write_text("start demo\n")
    fakes = {"iptables-save": "printf '*filter\\n:SB-12345678-a - [0:0]\\nCOMMIT\\n'", "iptables-restore": "exit 4"}
    for name, script in fakes.items():
        systemd.with_name(name).write_text(f"#!/bin/sh\n{script}\n")
        systemd.with_name(name).chmod(0o755)
    with pytest.raises(subprocess.CalledProcessError):
        clean(directory)
    assert is_active()
    assert directory.exists()
