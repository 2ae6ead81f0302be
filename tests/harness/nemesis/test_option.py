"""The `--nemesis` option: reading, writing, errors, and what an environment can do of it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.environments.base import Capability
from splitbrain.harness.environments.docker.environment import DockerEnvironment
from splitbrain.harness.environments.local.environment import LocalEnvironment
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.environments.ssh.environment import SshEnvironment
from splitbrain.harness.errors import UsageError
from splitbrain.harness.nemesis import FAULTS
from splitbrain.harness.nemesis.option import NemesisSpec, format_nemesis, parse_nemesis
from splitbrain.harness.nemesis.selection import select_possible_faults

EVERYTHING = frozenset(Capability)
IN_ALL = [name for name, fault in FAULTS.items() if fault.is_in_all]


@st.composite
def items(draw, fault):
    """An item as a user may write it: some of the words, some of the numbers that go with them, in any order."""
    said = {
        question: draw(st.sampled_from(list(words))) for question, words in fault.choices.items() if draw(st.booleans())
    }
    words = list(said.values())
    kind = said.get("kind")
    for name, parameter in fault.parameters.items():
        if draw(st.booleans()) and (
            (fault.name == "packets" and kind != "replay") or fault.kind_by_parameter.get(name) in (None, kind)
        ):
            low, high = max(parameter.minimum, -1e9), min(parameter.maximum, 1e9)
            high = 0 if name == "jitter" else high
            words.append(f"{name}={parameter.format(draw(st.floats(low, high, allow_nan=False)))}")
    if draw(st.booleans()):
        words.append(f"interval={draw(st.floats(0.001, 1e7))!r}")
    return ":".join([fault.name, *draw(st.permutations(words))])


@st.composite
def lists(draw):
    chosen = draw(st.lists(st.sampled_from(list(FAULTS.values())), unique_by=lambda fault: fault.name))
    return ",".join(draw(items(fault)) for fault in chosen) or "none"


@pytest.mark.slow
@given(lists(), st.floats(0.001, 1e7))
def test_a_list_is_read_back_as_it_was_written(text, interval_s):
    specs = parse_nemesis(text, interval_s)
    assert parse_nemesis(format_nemesis(specs), 1.0) == specs


@given(st.floats(0.001, 1e7))
def test_all_is_written_as_all_and_read_back(interval_s):
    specs = parse_nemesis("all", interval_s)
    assert [spec.name for spec in specs] == IN_ALL
    assert not any(spec.named for spec in specs)
    assert format_nemesis(specs).startswith("all:interval=")
    assert parse_nemesis(format_nemesis(specs), 1.0) == specs


def test_a_list_is_read():
    assert parse_nemesis("partition:majorities-ring, clock:offset=2s,kill:leader:interval=20,slow", 5.0) == (
        NemesisSpec("partition", {"shape": "majorities-ring"}, 5.0),
        NemesisSpec("clock", {"kind": "offset", "offset": 2000.0}, 5.0),
        NemesisSpec("kill", {"target": "leader"}, 20.0),
        NemesisSpec("slow", {}, 5.0),
    )
    assert parse_nemesis("none", 5.0) == ()
    assert format_nemesis(()) == "none"


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", ["no fault", *FAULTS, "all", "none"]),
        (" , ", ["no fault", *FAULTS, "all", "none"]),
        ("gremlins", ["gremlins", "unknown fault", *FAULTS, "all", "none"]),
        ("kill:often", ["kill:often", "often", "leader", "majority", "interval=SECONDS"]),
        ("kill:leader=1", ["unknown parameter leader", "kill takes"]),
        ("partition:diagonal", ["diagonal", "one-way", "bridge"]),
        ("clock:offset=soon", ["clock:offset=soon", "soon", "2s"]),
        ("packets:loss=120%", ["120%", "20%"]),
        ("packets:rate=1", ["1mbit"]),
        ("kill:leader:all", ["kill:leader:all", "duplicate target"]),
        ("clock:offset=1s:offset=2s", ["duplicate offset"]),
        ("clock:rate:offset=2s", ["offset is a parameter of clock:offset, not of rate"]),
        ("disk:full:delay=3s", ["delay is a parameter of disk:slow"]),
        ("slow:quota:share=50%", ["share is a parameter of slow:duty"]),
        ("memory:size=17G", ["out of range", "the maximum is 16384M"]),
        ("clock:offset=99999999999s", ["out of range"]),
        ("packets:delay=1ms:jitter=500ms", ["jitter must not exceed the delay, which is 1 ms"]),
        ("kill:interval=0", ["kill:interval=0", "greater than 0"]),
        ("kill:interval=inf", ["interval=inf", "greater than 0"]),
        ("kill:interval=", ["interval=", "greater than 0"]),
        ("all:leader", ["all:leader", "interval=SECONDS"]),
        ("all:interval=0", ["all", "interval=SECONDS"]),
        ("kill:leader,kill:leader:interval=2", ["kill", "duplicate fault"]),
        ("kill,kill:leader:lasting", ["kill", "duplicate fault"]),
        ("kill,kill:on=compaction", ["kill", "duplicate fault"]),
        ("kill:lasting", ["kill:lasting", "any cluster must tolerate", "kill:leader"]),
        ("pause:majority:lasting", ["pause:majority:lasting", "pause:minority"]),
        ("packets:delay=2s:lasting", ["packets:delay=2s:lasting", "packets:delay=50ms"]),
        ("packets:delay=50ms:loss=20%:lasting", ["any cluster must tolerate"]),
        ("clock:lasting", ["any cluster must tolerate"]),
        ("kill:one:lasting,pause:one:lasting", ["only one of kill, pause can be lasting"]),
        ("all,all", ["kill", "duplicate fault"]),
    ],
)
def test_an_error_is_one_line_that_says_what_would_be_right(text, words):
    with pytest.raises(UsageError) as problem:
        parse_nemesis(text, 5.0)
    said = str(problem.value)
    assert "\n" not in said
    assert all(word in said for word in words), said


def test_a_lasting_fault_is_read_and_written():
    specs = parse_nemesis("packets:delay=60ms:lasting,kill:leader:lasting", 5.0)
    assert all(spec.lasting for spec in specs)
    assert parse_nemesis(format_nemesis(specs), 1.0) == specs


def test_a_kind_that_a_parameter_says_is_not_written_again():
    assert format_nemesis(parse_nemesis("clock:offset=2s", 2.0)) == "clock:offset=2000ms:interval=2"


def test_a_time_may_be_given_in_hours_or_minutes():
    assert parse_nemesis("clock:step=-1.5h", 2) == parse_nemesis("clock:step=-90min", 2)
    assert format_nemesis(parse_nemesis("clock:step=1h", 2)) == "clock:step=3600000ms:interval=2"


def test_all_errors_are_reported_at_once():
    with pytest.raises(UsageError, match=r"gremlins.*; .*often.*; .*pause: duplicate fault"):
        parse_nemesis("gremlins,kill:often,pause,pause", 5.0)


def test_a_fault_that_came_with_all_is_rarer_than_one_that_was_named():
    (alone,), _ = select_possible_faults(parse_nemesis("kill", 4.0), EVERYTHING, "sim")
    of_all = next(
        one
        for one in select_possible_faults(parse_nemesis("all", 4.0), EVERYTHING, "sim")[0]
        if one.fault.name == "kill"
    )
    assert (alone.interval_s, alone.rarity) == (4.0, 1.0)
    assert (of_all.interval_s, of_all.rarity) == (4.0, 3.0)


def test_nothing_is_skipped_where_everything_is_possible():
    faults, skipped = select_possible_faults(parse_nemesis("all", 5.0), EVERYTHING, "docker")
    assert [fault.fault.name for fault in faults] == IN_ALL
    assert skipped == {}
    assert all(fault.kinds == tuple(fault.fault.choices.get("kind", ("",))) for fault in faults)


@pytest.mark.parametrize("fault", FAULTS.values(), ids=lambda fault: fault.name)
def test_an_impossible_fault_is_an_error_if_named_and_skipped_if_not(fault):
    kinds = fault.choices.get("kind", ("",))
    without = EVERYTHING - {fault.capability_by_kind.get(kind, fault.capability) for kind in kinds}
    with pytest.raises(
        UsageError, match=rf"--nemesis {fault.name}:interval=5: not possible: local lacks {fault.capability}"
    ):
        select_possible_faults(parse_nemesis(fault.name, 5.0), without, "local")
    faults, skipped = select_possible_faults(parse_nemesis("all", 5.0), without, "local")
    assert fault.name not in [fault.fault.name for fault in faults]
    mine = {f"{fault.name}:{kind}" if kind else fault.name for kind in kinds}
    assert (mine <= set(skipped)) == fault.is_in_all
    assert all(reason.startswith("local lacks ") for reason in skipped.values())


def test_a_fault_is_narrowed_to_its_possible_kinds():
    without = EVERYTHING - {Capability.PACKET_QUEUE, Capability.CLOCK_RATE}
    (packets, clock), skipped = select_possible_faults(parse_nemesis("packets,clock", 5.0), without, "local")
    assert packets.kinds == ("loss", "duplicate", "replay")
    assert clock.kinds == ("offset", "step")
    assert set(skipped) == {"packets:delay", "packets:reorder", "packets:rate", "clock:rate", "clock:strobe"}
    with pytest.raises(UsageError, match=r"packets:delay:.*lacks packet-queue"):
        select_possible_faults(parse_nemesis("packets:delay", 5.0), without, "local")


def test_a_parameter_selects_its_kind_and_only_packets_combine_several():
    (packets, slow) = parse_nemesis("packets:delay=80ms:loss=20%,slow:share=50%", 5.0)
    assert packets.given == {"kind": "delay", "delay": 80.0, "loss": 0.2}
    assert slow.given == {"kind": "duty", "share": 0.5}
    with pytest.raises(UsageError, match="lacks packet-duplicate"):
        select_possible_faults(
            parse_nemesis("packets:delay=80ms:duplicate=10%", 5.0), EVERYTHING - {Capability.PACKET_DUPLICATE}, "local"
        )


def test_a_quota_needs_containers():
    (slow,), skipped = select_possible_faults(parse_nemesis("slow", 5.0), LocalEnvironment.capabilities, "local")
    assert (slow.kinds, skipped) == (("duty",), {"slow:quota": "local lacks cpu-quota here"})
    (slow,), skipped = select_possible_faults(
        parse_nemesis("slow:quota=3ms", 5.0), DockerEnvironment.capabilities, "docker"
    )
    assert (slow.given, slow.kinds, skipped) == ({"kind": "quota", "quota": 3.0}, ("quota",), {})
    for environment in (LocalEnvironment, SshEnvironment, SimEnvironment):
        with pytest.raises(UsageError, match=r"slow:quota:.*lacks cpu-quota"):
            select_possible_faults(parse_nemesis("slow:quota", 5.0), environment.capabilities, environment.name)
