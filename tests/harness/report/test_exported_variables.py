"""An exported test does not pass on nodes that lack the variables of the recorded run."""

from types import SimpleNamespace

import pytest

from splitbrain.harness.report.regression import render_repeated_test
from splitbrain.harness.testing.keywords import define_case


def test_an_exported_test_fails_without_the_variables_of_its_run(tmp_path):
    namespace = {}
    exec(render_repeated_test(define_case(seed=1), None, None, tmp_path, ["KV_MODE"]), namespace)
    (exported,) = [function for name, function in namespace.items() if name.startswith("test_")]

    def create_valid_run(*names):
        return SimpleNamespace(results=SimpleNamespace(passed_variables=names), assert_valid=lambda: None)

    exported(create_valid_run("KV_MODE", "PATH"))
    with pytest.raises(AssertionError, match="SPLITBRAIN_PASS_ENV"):
        exported(create_valid_run("PATH"))
