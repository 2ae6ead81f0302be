"""`splitbrain doctor`, also on a machine that has nothing."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from splitbrain.harness.commands import doctor
from splitbrain.harness.commands.doctor import CHECKS, doctor_command


@pytest.fixture
def no_engine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/nothing.sock")
    doctor._require_engine.cache_clear()


@pytest.mark.integration
def test_with_json_nothing_else_is_printed(no_engine: None, capsys: pytest.CaptureFixture[str]) -> None:
    doctor_command(as_json=True)
    said = json.loads(capsys.readouterr().out)
    assert [check["name"] for check in said["checks"]] == [check.name for check in CHECKS]
    assert said["environments"]["sim"] is None
    assert "DOCKER_HOST" in said["environments"]["docker"]
    assert all(check["present"] != bool(check["remedy"]) for check in said["checks"])


@pytest.mark.integration
def test_missing_programs_are_listed_with_a_remedy(no_engine: None, capsys: pytest.CaptureFixture[str]) -> None:
    doctor_command()
    said = capsys.readouterr().out
    assert "to install Docker Engine: start an engine" in said
    assert "docker: no: no Docker Engine answers at unix:" in said
    assert "\x1b" not in said


def test_it_works_on_a_machine_without_any_programs(
    no_engine: None, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("shutil.which", lambda *_, **__: None)
    doctor_command(as_json=True)
    checks = {check["name"]: check for check in json.loads(capsys.readouterr().out)["checks"]}
    assert checks["iptables"]["found"] == "not installed"
    assert checks["user namespaces"]["present"] is False


@pytest.mark.parametrize(
    ("target", "replacement", "found", "remedy"),
    [
        ("support.find_spec", lambda name: None, "greenlet is missing", "pip install greenlet"),
        ("support.SUPPORTED_VERSIONS", ((3, 1),), "needs CPython 3.1", "--env local"),
        ("_SECCOMP_SCRIPT", "raise PermissionError(1, 'no')", "seccomp listener is not permitted", "allow the system"),
    ],
)
def test_it_says_why_programs_cannot_be_simulated(monkeypatch, target, replacement, found, remedy) -> None:
    if reason := doctor.support.why_unavailable():
        pytest.skip(reason)
    check = next(check for check in CHECKS if check.name == "program simulator")
    assert doctor._diagnose(check).present
    monkeypatch.setattr(f"{doctor.__name__}.{target}", replacement)
    diagnosis = doctor._diagnose(check)
    assert not diagnosis.present
    assert found in diagnosis.found
    assert remedy in diagnosis.remedy


@pytest.mark.integration
def test_what_works_comes_first(no_engine: None, capsys: pytest.CaptureFixture[str]) -> None:
    doctor_command()
    answers = re.findall(r"(?m)^(?:[\w, ]+: )?(yes|no)\b", output := capsys.readouterr().out)
    assert "no" in answers
    assert answers == sorted(answers, reverse=True)
    assert output.index("sim: yes") < output.index("Python  ") < output.index("to install")
