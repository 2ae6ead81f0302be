"""Compile rules about system calls into a seccomp filter, which is a classic BPF program (see seccomp(2))."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from enum import IntEnum
from typing import NamedTuple

INSTRUCTION = struct.Struct("=HBBI")
"""The operation, how many instructions to skip if a test is true and if it is false, and the operand."""
_LOAD, _AND, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x54, 0x15, 0x06
_ALL_BITS = 0xFFFFFFFF

# Offsets in `struct seccomp_data`. A filter loads 32 bits at a time, and the lower half of a value comes first.
_NUMBER, _ABI, _INSTRUCTION_POINTER, _ARGUMENTS = 0, 4, 8, 16
_ARGUMENT_SIZE, _UPPER_HALF = 8, 4


class Abi(IntEnum):
    """A convention for system calls, each with its own numbers (AUDIT_ARCH_* in <linux/audit.h>)."""

    X86_64 = 0xC000003E
    I386 = 0x40000003
    AARCH64 = 0xC00000B7
    ARM = 0x40000028


class Action(IntEnum):
    """What happens to a call."""

    ALLOW = 0x7FFF0000
    REPORT = 0x7FC00000


class SystemCall(NamedTuple):
    """What identifies a system call."""

    abi: int
    number: int


class Condition(NamedTuple):
    """The bits of `mask` in the word at `offset` equal `value`."""

    offset: int
    value: int
    mask: int = _ALL_BITS

    def holds_for(self, arguments: Sequence[int]) -> bool:
        """Return whether a condition that `argument_equals` has made holds for the arguments of a call."""
        return arguments[(self.offset - _ARGUMENTS) // _ARGUMENT_SIZE] & self.mask == self.value


class Rule(NamedTuple):
    """What happens to a call if all conditions hold."""

    call: SystemCall
    conditions: tuple[Condition, ...] = ()
    action: Action = Action.REPORT


def argument_equals(index: int, value: int, mask: int = _ALL_BITS) -> tuple[Condition, ...]:
    """Return the conditions for the value of a 32-bit argument."""
    return (Condition(_ARGUMENTS + index * _ARGUMENT_SIZE, value & _ALL_BITS, mask),)


def argument_is_null(index: int) -> tuple[Condition, ...]:
    """Return the conditions for a null pointer."""
    offset = _ARGUMENTS + index * _ARGUMENT_SIZE
    return Condition(offset, 0), Condition(offset + _UPPER_HALF, 0)


def called_from(address: int, size: int) -> tuple[Condition, ...]:
    """Return the conditions for a call by the code in a region. Its size is a power of 2 that divides its address."""
    return (
        Condition(_INSTRUCTION_POINTER, address & _ALL_BITS, -size & _ALL_BITS),
        Condition(_INSTRUCTION_POINTER + _UPPER_HALF, address >> 32),
    )


def compile_filter(rules: Iterable[Rule]) -> bytes:
    """Return a filter that follows the first rule that matches a call, and allows the call if none does."""
    return b"".join(map(_compile_rule, rules)) + INSTRUCTION.pack(_RETURN, 0, 0, Action.ALLOW)


def _compile_rule(rule: Rule) -> bytes:
    # The number is tested first. The kernel then knows which calls are always allowed, and skips the filter for them.
    conditions = (Condition(_NUMBER, rule.call.number), Condition(_ABI, rule.call.abi), *rule.conditions)
    code = INSTRUCTION.pack(_RETURN, 0, 0, rule.action)
    for offset, value, mask in reversed(conditions):  # backwards, because a failed test skips the rest of the rule
        test = INSTRUCTION.pack(_LOAD, 0, 0, offset)
        if mask != _ALL_BITS:
            test += INSTRUCTION.pack(_AND, 0, 0, mask)
        code = test + INSTRUCTION.pack(_JUMP_IF_EQUAL, 0, len(code) // INSTRUCTION.size, value) + code
    return code
