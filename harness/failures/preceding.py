"""The kinds of fault that preceded a failure. A baseline accepts the failure only after the same faults."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from splitbrain.harness.failures.signature import Signature, is_same_failure

ANY_FAULT = "any"

Kinds = tuple[str, ...]


class PrecedingFaults(msgspec.Struct, frozen=True):
    """The faults that had begun before a failure."""

    signature: Signature
    """The signature of the failure."""
    kinds: Kinds
    """The kinds of the faults in alphabetical order, such as `disk:lose` and `partition`. The title of a panic already
    tells its bug from others, so for a panic the only kind is `any`. The list is empty if no fault had begun.
    """


def find_kinds(listed: Iterable[PrecedingFaults], signature: Signature) -> Kinds | None:
    """Return the kinds of fault that preceded this failure, or None if they were not recorded."""
    return next((each.kinds for each in listed if is_same_failure(each.signature, signature)), None)


def describe_kinds(kinds: Iterable[str]) -> str:
    """Return `without a fault`, `after some fault`, or for example `after kill and partition`."""
    names = " and ".join("some fault" if kind == ANY_FAULT else kind for kind in kinds)
    return f"after {names}" if names else "without a fault"
