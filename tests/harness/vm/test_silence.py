"""A silent guest hangs only if QEMU has had the processor, or has not wanted it."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from splitbrain.harness.agent import deadline
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.vm import machine


def boot(monkeypatch: pytest.MonkeyPatch, directory: Path, cpu_share: float) -> str:
    """Return the first message of a guest that is silent for twice the limit, on a fake clock."""
    now_s = 0

    def sleep(seconds: float) -> None:
        nonlocal now_s
        now_s += 1
        if now_s == 2 * machine.SILENCE_S:
            (directory / "messages").write_text('["booted",""]\n')

    for module in (deadline, machine):
        monkeypatch.setattr(module, "time", Mock(monotonic=lambda: now_s, sleep=sleep))
    monkeypatch.setattr(deadline, "is_tree_working", lambda pid: cpu_share > 0)
    monkeypatch.setattr(machine, "read_cpu_s", lambda pid: now_s * cpu_share)
    monkeypatch.setattr(machine.Machine, "ask", Mock())
    for name in ("messages", "console"):
        (directory / name).touch()
    kind, _ = next(machine.Machine(Mock(poll=lambda: None), Mock(), directory).run())
    return kind


def test_a_starved_guest_boots(monkeypatch, tmp_path):
    assert boot(monkeypatch, tmp_path, cpu_share=0.1) == "booted"


@pytest.mark.parametrize("cpu_share", [0, 1], ids=["stopped", "spinning"])
def test_a_guest_that_is_not_starved_hangs(monkeypatch, tmp_path, cpu_share):
    with pytest.raises(EnvironmentFailure):
        boot(monkeypatch, tmp_path, cpu_share=cpu_share)
