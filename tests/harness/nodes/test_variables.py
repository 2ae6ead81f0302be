"""The variables that the user passes to nodes."""

import pytest

from splitbrain.harness.commands.container.arguments import select_variables
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.variables import PASS_VARIABLE, add_passed_variables, read_passed_variables
from splitbrain.harness.safety.secrecy import judge_variable


@pytest.fixture(autouse=True)
def _shell(monkeypatch):
    for name in ("KV_A", "KV_B", "MY_KV_C", "RUST_LOG", "TZ"):
        monkeypatch.setenv(name, "shell")


@pytest.mark.parametrize(
    ("patterns", "names"),
    [
        ("", set()),
        ("KV_* RUST_LOG", {"KV_A", "KV_B", "RUST_LOG"}),
        (" KV_[B-Z],RUST_LOG, NOT_SET", {"KV_B", "RUST_LOG"}),
        ("kv_a", set()),
        ("TZ", {"TZ"}),
    ],
)
def test_patterns_select_whole_names(monkeypatch, patterns, names):
    monkeypatch.setenv(PASS_VARIABLE, patterns)
    assert read_passed_variables().keys() == names


def test_a_wildcard_does_not_replace_the_path_of_another_machine(monkeypatch):
    monkeypatch.setenv(PASS_VARIABLE, "*")
    assert read_passed_variables().keys() & {"PATH", "KV_A"} == {"KV_A"}


def test_the_adapter_overrides_the_shell(monkeypatch):
    monkeypatch.setenv(PASS_VARIABLE, "KV_*")
    assert add_passed_variables({"KV_A": "adapter"}) == {"KV_A": "adapter", "KV_B": "shell", "RUST_BACKTRACE": "1"}


@pytest.mark.parametrize(
    ("passed", "chosen", "value"),
    [
        ("", {}, "1"),
        ("RUST_*", {}, "1"),
        ("RUST_BACKTRACE", {}, "full"),
        ("RUST_BACKTRACE", {"RUST_BACKTRACE": "0"}, "0"),
    ],
)
def test_rust_prints_backtraces_unless_someone_asks_for_something_else(monkeypatch, passed, chosen, value):
    monkeypatch.setenv("RUST_BACKTRACE", "full")
    monkeypatch.setenv(PASS_VARIABLE, passed)
    assert add_passed_variables(chosen)["RUST_BACKTRACE"] == value


def test_an_assignment_is_refused_without_showing_its_value(monkeypatch):
    monkeypatch.setenv(PASS_VARIABLE, "KV_A=madeup")
    with pytest.raises(UsageError, match="KV_A") as refusal:
        read_passed_variables()
    assert "madeup" not in str(refusal.value)


def test_the_nodes_of_the_command_container_get_both_kinds_of_named_variables(monkeypatch):
    monkeypatch.setenv(PASS_VARIABLE, "KV_*")
    variables = select_variables(["MODE=fast"])
    assert {"KV_A", "KV_B", "MODE=fast", f"{PASS_VARIABLE}=KV_* MODE"} <= {*variables}
    assert "RUST_LOG" not in variables


def test_the_setting_is_not_taken_for_a_password():
    assert judge_variable(PASS_VARIABLE, "KV_MODE") is None
