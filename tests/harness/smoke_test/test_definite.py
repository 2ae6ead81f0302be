"""`try` suggests `definite` if most indeterminate operations were refused connections."""

import json

import pytest

from splitbrain import System
from splitbrain.harness.cli import call
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.smoke_test.definite import suggest_definite
from splitbrain.harness.systems import SYSTEMS
from support import SUPPORT

REFUSED = "ConnectionRefusedError: [Errno 111] Connection refused"
WRAPPED = "URLError: <urlopen error [Errno 111] Connection refused>"


class Own(System):
    def client(self, node, nodes): ...


@pytest.mark.parametrize("errors", [[], [REFUSED, "timed out"], ["ConnectionResetError: reset"], ["write refused"]])
def test_other_errors_get_no_advice(errors):
    assert suggest_definite(Own(), errors) is None


def test_the_advice_fits_the_client():
    assert "ConnectionRefusedError" in suggest_definite(Own(), [REFUSED, REFUSED, "timed out"])
    assert "splitbrain.Definite" in suggest_definite(Own(), [WRAPPED])
    with_process = Own()
    with_process.client_process_pool = object()
    assert "`fail`" in suggest_definite(with_process, ["connect ECONNREFUSED 10.0.0.1:7000"])
    assert suggest_definite(SYSTEMS["etcd"](), [REFUSED]) is None


@pytest.mark.slow
@pytest.mark.skipif(bool(support.why_unavailable()), reason="no simulator")
@pytest.mark.parametrize(("adapter", "has_advice"), [("Indeterminate", True), ("Sealed", False)])
def test_try_meets_refused_connections(capsys, adapter, has_advice):
    system = f"{SUPPORT}/toys/sealed_store.py:{adapter}"
    advice = suggest_definite(Own(), [REFUSED]).partition(": ")[2]
    assert call(["try", system, "--env", "sim", "--nodes", "1", "--json"]) == 0
    assert (advice in json.loads(capsys.readouterr().out)["steps"][-1]["sentence"]) == has_advice
