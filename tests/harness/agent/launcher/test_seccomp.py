"""A compiled filter does what its rules say, and a call may be answered more than once."""

from __future__ import annotations

import errno
import os
import struct
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from splitbrain.harness.agent.launcher import seccomp
from splitbrain.harness.agent.launcher.seccomp import INSTRUCTION, Abi, Action, Rule, SystemCall, compile_filter

LOAD, AND, JUMP_IF_EQUAL, RETURN = 0x20, 0x54, 0x15, 0x06
REGION, REGION_SIZE = 0x5_0000_1000, 0x1000

calls = st.builds(SystemCall, st.sampled_from([Abi.X86_64, Abi.I386]), st.integers(0, 1))
arguments = st.tuples(*[st.sampled_from([0, 1, 3, 2**32, 2**64 - 1])] * 6)
addresses = st.sampled_from([REGION - 1, REGION, REGION + REGION_SIZE - 1, REGION + REGION_SIZE, REGION + 2**32])
CONDITIONS = [
    ((), lambda address, arguments: True),
    (seccomp.argument_equals(0, -1), lambda address, arguments: arguments[0] == 2**64 - 1),
    (seccomp.argument_equals(1, 1, mask=1), lambda address, arguments: arguments[1] % 2 == 1),
    (seccomp.argument_is_null(5), lambda address, arguments: arguments[5] == 0),
    (
        seccomp.called_from(REGION, REGION_SIZE),
        lambda address, arguments: 0 <= address - REGION < REGION_SIZE,
    ),
]


def interpret(code, data):
    instructions, position, value = list(INSTRUCTION.iter_unpack(code)), 0, 0
    while True:
        operation, if_true, if_false, operand = instructions[position]
        position += 1
        if operation == LOAD:
            (value,) = struct.unpack_from("=I", data, operand)
        elif operation == AND:
            value &= operand
        elif operation == JUMP_IF_EQUAL:
            position += if_true if value == operand else if_false
        else:
            assert operation == RETURN
            return operand


@pytest.mark.integration
@settings(max_examples=100, derandomize=True, database=None)
@given(st.lists(st.tuples(calls, st.sampled_from(CONDITIONS), st.sampled_from(Action))), calls, addresses, arguments)
def test_the_first_matching_rule_decides(rules, call, address, arguments):
    code = compile_filter(Rule(subject, conditions, action) for subject, (conditions, _), action in rules)
    matching = (action for subject, (_, holds), action in rules if subject == call and holds(address, arguments))
    assert interpret(code, struct.pack("=iIQ6Q", call.number, call.abi, address, *arguments)) == next(
        matching, Action.ALLOW
    )


def create_notification(monkeypatch, error):
    """Return a call for which each request fails. A real thread cannot be kept from running after its answer."""
    monkeypatch.setattr(seccomp, "fcntl", Mock(ioctl=Mock(side_effect=OSError(error, os.strerror(error)))))
    listener = seccomp.Listener(os.open(os.devnull, os.O_RDONLY))
    return seccomp.Notification(listener, 1, 1, SystemCall(Abi.X86_64, 0), 0, ())


@pytest.mark.parametrize("error", [errno.ENOENT, errno.ESRCH, errno.EINPROGRESS])
def test_an_answer_to_a_call_that_no_longer_waits_is_harmless(monkeypatch, error):
    assert create_notification(monkeypatch, error).continue_call() is False


def test_other_errors_of_an_answer_are_raised(monkeypatch):
    with pytest.raises(OSError, match=os.strerror(errno.EMFILE)):
        create_notification(monkeypatch, errno.EMFILE).return_descriptor(0)
