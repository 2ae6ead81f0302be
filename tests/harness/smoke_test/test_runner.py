"""`splitbrain try`: a right adapter passes, and each mistake that people make is named, by the step that meets it."""

from __future__ import annotations

import json

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.environments.local import namespaces
from support import SUPPORT
from support.plugins.sweeps import sweep
from support.processes.preloaded import run_forked

ADAPTER = SUPPORT / "toys" / "faulty_adapter.py"

MISTAKES = [
    ("later-background", "`command` must stay in the foreground"),
    ("blocking", "`read` is a coroutine that blocks its event loop"),
    ("typo", "`read` raised AttributeError: 'Client' object has no attribute 'lnk' (faulty_adapter.py:"),
    ("swallow", "`read` returned None while all nodes were down"),
    ("port-taken", "port 7000 is taken by python"),
    ("background", "`command` must stay in the foreground"),
    ("loopback", "n1 listens on 127.0.0.1:7000, but clients need it on"),
    ("other-port", "n1 listens on 0.0.0.0:7005, but clients need it on"),
    ("crash", "n1 ended, and last printed: no such option: --clusterr"),
    ("memory", "after n1 was killed and restarted, `read` returned None"),
    ("early", "does `write` return before it is done?"),
    (
        "typo-in-status",
        "`status` raised AttributeError: 'Mistaken' object has no attribute 'conection' (faulty_adapter.py:",
    ),
    ("status-dict", "`status` must return a NodeStatus or None, not {'leader': 'n1'}"),
    ("no-leader", "n1 reports the leader None: `NodeStatus.leader` must name the node that leads, here 'n1'"),
    ("swallow-writes", "`write` returned None while all nodes were down"),
    ("raises-for-missing", "`read` raised KeyError: "),
    ("text", "`read` returned '1' instead of 1; return values exactly as they were written"),
    ("cas-none", "`cas` returned None; return True if it succeeded"),
    ("cas-raises", "`cas` raised ValueError: conflict (faulty_adapter.py:"),
    ("close-hangs", "`close` did not return within 2 s"),
    ("close-raises", "`close` raised AttributeError: 'Client' object has no attribute 'lnk' (faulty_adapter.py:"),
    ("shared", "with concurrent clients (do they share a connection?)"),
    ("versions", "version 1 came after version 1"),
    (
        "typo-in-command",
        "`command` raised AttributeError: 'NodeLocation' object has no attribute 'dta' (faulty_adapter.py:",
    ),
    ("shared-data", "n1 writes to /var/tmp/registers-of-all-nodes, shared with other nodes and later runs"),
    ("definite", "remove that exception from `definite`"),
    ("swallow-timeouts", "`write` returned None while all nodes were paused"),
    ("bytes", "`read` returned b'1' instead of 1; return values exactly as they were written"),
    ("no-write", "Client has no method `write`"),
    ("slow", "but calls time out after 1 s in a run"),
]


def attempt(*options: str) -> tuple[int, dict[str, dict[str, str]]]:
    """Return the exit code of a trial, and what each step found."""
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    command = ["try", str(ADAPTER), "--env", "local", "--nodes", "1", "--json", *options]
    done = run_forked(*command, timeout=200)
    assert done.stdout, done.stderr
    return done.returncode, {step["step"]: step for step in json.loads(done.stdout)["steps"]}


@pytest.mark.integration
def test_all_is_right_with_an_adapter_without_mistakes():
    code, steps = attempt()
    assert [steps.pop(name)["outcome"] for name in ("sizes", "erase")] == ["none", "none"]
    assert {step["outcome"] for step in steps.values()} == {"right"}, steps
    names = "start, read, write, read back, cas, versions, serves, compete, data, close, command, kill, pause, errors"
    assert list(steps) == names.split(", ")
    assert code == 0


@pytest.mark.integration
@pytest.mark.rotated
@pytest.mark.parametrize(("mistake", "words"), sweep(MISTAKES, few=1))
def test_a_mistake_is_named(mistake, words):
    code, steps = attempt("--tuning", f"mistake={mistake}", "--startup-timeout", "8", "--recovery-timeout", "15")
    wrong = [step["sentence"] for step in steps.values() if step["outcome"] == "change"]
    assert code == 1
    assert any(words in sentence for sentence in wrong), steps


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ([], "Missing argument 'SYSTEM'"),
        (["missing.py"], "--system missing.py: cannot be imported"),
        (["raft", "--env", "sim"], "--env sim: the simulator does not run the command of raft; use local or docker"),
        ([str(ADAPTER), "--workload", "queue-of-mine"], "--workload queue-of-mine: must be one of"),
        ([str(ADAPTER), "--tuning", "mistake=many"], "--tuning mistake=many: mistaken has mistake="),
    ],
)
def test_bad_input_is_told_in_one_line(words, told, capsys):
    assert call(["try", *words]) == 254
    output = capsys.readouterr()
    assert output.out == ""
    assert output.err.count("\n") == 1
    assert told in output.err
