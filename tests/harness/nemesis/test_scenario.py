"""The syntax of scenarios, and their files."""

from __future__ import annotations

import pytest

from splitbrain.harness.cli import call
from splitbrain.harness.definition.scenario_file import format_scenario, load_scenario
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis.scenario import Start, Stop, Wait, WaitForLog, parse_scenario
from splitbrain.harness.testing.keywords import define_case
from support import ROOT


def test_each_kind_of_step_is_parsed():
    wait, start, log, stop = parse_scenario(
        [
            "wait 1.5s",
            "start packets:delay=1s on leader,  n2",
            "wait up to 2s for any to log /a/b: c, d/",
            "stop packets",
        ]
    )
    assert (wait, log, stop) == (Wait(1.5), WaitForLog(2, ("any",), "a/b: c, d"), Stop("packets"))
    assert isinstance(start, Start)
    assert (start.spec.given, start.roles) == ({"delay": 1000, "kind": "delay"}, ("leader", "n2"))
    assert parse_scenario([str(wait), str(log)]) == [wait, log]


@pytest.mark.parametrize(
    ("steps", "message"),
    [
        ([], "must have 1 to"),
        (["sleep 1"], "step 1 `sleep 1`: write `wait 2s`"),
        (["wait soon"], "soon is not a number"),
        (["wait -1s"], "out of range"),
        (["wait 1s\nstart kill"], "one line"),
        (["wait 1s", "stop kill"], "step 2 `stop kill`: no fault named kill is active"),
        (["start kill", "start kill"], "kill is still active"),
        (["start kil on leader"], "kil: unknown fault; choose from partition"),
        (["start kill:soon"], "unknown option soon"),
        (["start all"], "exactly one fault"),
        (["start kill,pause"], "exactly one fault"),
        (["start kill:interval=3"], "cannot have an interval or a trigger"),
        (["start kill:on=x"], "cannot have an interval or a trigger"),
        (["start events"], "cannot have an interval or a trigger"),
        (["start kill:leader on follower"], "both `leader` and `on`"),
        (["start partition:one-link on leader"], "a link has two ends"),
        (["start kill on any"], "only for waiting"),
        (["start kill on previous"], "there is none"),
        (["start kill on source"], "no earlier step waits"),
        (["start kill on follower3"], "unknown node follower3; choose from n1"),
        (["start kill:leader:lasting", "wait 1s"], "must come last"),
        (["start kill:leader:lasting", "start pause:one:lasting"], "only one of kill, pause can be lasting"),
        (["start kill", "stop kill", "start kill:leader:lasting"], "cannot be lasting"),
        (["wait up to 1s for any to log /(/"], "the pattern is not a regular expression"),
        (["wait up to 1s for any to log /x/"], "the simulated Raft writes no logs"),
    ],
)
def test_a_wrong_step_is_named(steps, message):
    with pytest.raises(UsageError, match=message):
        define_case(seed=1, nodes=3, scenario=steps)


def test_a_system_without_a_leader_has_no_such_role():
    with pytest.raises(UsageError, match="the system reports no leader, so choose from n1"):
        define_case(
            seed=1, env="local", system=str(ROOT / "examples/job_queue/job_queue.py"), scenario=["start kill on leader"]
        )


@pytest.mark.parametrize(
    ("text", "flags", "message"),
    [
        ("steps = [", [], "not TOML"),
        ("nodes = 3", [], "`steps` must be a list"),
        ('steps = ["wait 1s", 2]', [], "`steps` must be a list"),
        ('steps = ["wait"]', [], "s.toml: step 1 `wait`"),
        ('steps = ["wait 1s"]\nnodes = "many"', [], "for `nodes`"),
        ('steps = ["wait 1s"]\nnodes = 0', [], "--nodes 0"),
        ('steps = ["wait 1s"]\nbase_image = "x"', [], "unknown key base_image"),
        ('steps = ["wait 1s"]\nhosts = "n1=x"', [], "unknown key hosts"),
        ('steps = ["wait 1s"]\nsystem = "kv.py"', [], "if you trust that, add --system kv.py"),
        ('steps = ["wait 1s"]\nworkload = "kv.py"', [], "if you trust that, add --workload kv.py"),
        ('steps = ["wait 1s"]', ["--nemesis", "kill"], "--nemesis: the steps of the scenario decide"),
    ],
)
def test_a_wrong_file_gets_one_line_and_runs_no_code(text, flags, message, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "s.toml").write_text(text)
    (tmp_path / "kv.py").write_text("open('imported', 'w')")
    assert call(["run", "--env", "sim", "--scenario", "s.toml", *flags]) == 254
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line
    assert not (tmp_path / "imported").exists()


def test_a_written_file_is_read_back_as_the_same_test(tmp_path):
    steps = ["start kill on follower2", r'wait up to 1s for any to log /"a\.b" é/']
    test = define_case(seed=1, env="local", system="etcd", nodes=3, rate=0.5, recovery_timeout=7, scenario=steps)
    (path := tmp_path / "s.toml").write_text(format_scenario(test, ["a comment\nwith = 'two lines'"]))
    assert define_case(seed=1, scenario=path) == test


def test_an_option_overrides_the_file_even_if_it_has_its_default_value(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "s.toml").write_text('env = "sim"\nnodes = 3\ntime_limit = 0.1\nsteps = ["wait 300ms"]')
    assert call(["run", "--scenario", "s.toml", "--nodes", "5"]) == 0
    assert "5 sim nodes" in capsys.readouterr().out


def test_the_example_is_a_valid_scenario():
    steps, options = load_scenario(ROOT / "examples/zookeeper_lost_write.toml", {})
    test = define_case(seed=1, scenario=steps, **options)
    assert [spec.name for spec in test.nemesis] == ["partition", "pause", "packets", "kill"]
