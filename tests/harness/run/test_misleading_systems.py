"""Whole runs of systems that invite a wrong verdict."""

from __future__ import annotations

import json
import os
import re
import socket

import pytest

from splitbrain.harness.environments.local import namespaces
from support import SUPPORT
from support.plugins.sweeps import sweep
from support.processes.preloaded import run_forked

ADAPTER = SUPPORT / "toys" / "misleading_system.py"
TYPO = r"AttributeError: .*conection.*misleading_system.py:\d+"
CASES = [
    ("Racy", "--workload cas-register", "invalid", "pairs of updates overlapped"),
    ("TypoInRead", "--time-limit 600", "unknown", f"calls of `read` .*{TYPO}"),
    ("Typos", "--time-limit 600", "unknown", f"calls of clients .*{TYPO}"),
    ("Racy", "--workload counter", "invalid", "not linearizable"),
    ("Blocking", "--workload cas-register --nodes 3", "invalid", "blocks it: `cas`"),
    ("BlockingLater", "--workload cas-register --concurrency 12", "invalid", "blocks it: `cas`"),
    ("WithoutTimeout", "--nemesis pause --interval 3", "valid", "x pause"),
    ("Revisions", "", "valid", "witness replayed"),
]


@pytest.fixture
def splitbrain(tmp_path):
    """Return a function that returns the JSON of a command on one node, behind a proxy that accepts no connection."""
    if (reason := namespaces.why_unavailable()) is not None:
        pytest.skip(reason)
    with socket.socket() as proxy:
        proxy.bind(("127.0.0.1", 0))
        env = os.environ | {"http_proxy": "http://{}:{}".format(*proxy.getsockname()), "no_proxy": ""}

        def run(name, *words):
            done = run_forked(
                name, "--env", "local", "--nodes", "1", "--json", *words, cwd=tmp_path, env=env, timeout=200
            )
            assert done.stdout, done.stderr
            return json.loads(done.stdout)

        yield run


@pytest.mark.slow
@pytest.mark.parametrize(("client", "options", "verdict", "words"), sweep(CASES, few=2))
def test_the_verdict_is_right(splitbrain, client, options, verdict, words):
    usual = ["--system", ADAPTER, "--nemesis", "none", "--time-limit", "5", "--seed", "1"]
    results = splitbrain("run", *usual, "--tuning", f"client={client}", *options.split())
    reasons = "\n".join(check["reason"] for check in results["checks"].values())
    assert results["verdict"] == verdict, reasons
    assert re.search(words, reasons), reasons
    assert "misleading" in results["tested"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "outcomes"),
    [
        ("--tuning client=WithoutTimeout", {"read": "right"}),
        ("--tuning client=Late", {"close": "right", "kill": "right"}),
        ("--workload counter", {"close": "none", "errors": "change"}),
    ],
    ids=["proxy", "election after a restart", "counter that answers without nodes"],
)
def test_the_findings_of_a_trial_are_right(splitbrain, options, outcomes):
    steps = splitbrain("try", ADAPTER, *options.split())["steps"]
    assert {step["step"]: step["outcome"] for step in steps}.items() >= outcomes.items(), steps
