"""The classes that a node is made of, and the known-bad variants that may take the place of a class."""

from collections.abc import Callable
from typing import TypeVar

import msgspec

from splitbrain.raft_impl.core import RaftCore
from splitbrain.raft_impl.register import Register
from splitbrain.raft_impl.service import Service
from splitbrain.raft_impl.storage.wal import Wal

_Variant = TypeVar("_Variant", RaftCore, Wal, Register, Service)


class UnknownMutantError(Exception):
    """An error for an id that no mutant has. The message lists the ids that exist."""


class Parts(msgspec.Struct, frozen=True):
    """The classes that `Node` puts together."""

    core: type[RaftCore] = RaftCore
    wal: type[Wal] = Wal
    register: type[Register] = Register
    service: type[Service] = Service


class Mutant(msgspec.Struct, frozen=True):
    """A known-bad variant. `breaks` names the properties of Raft that it violates."""

    id: str
    description: str
    breaks: str
    parts: Parts


MUTANTS: dict[str, Mutant] = {}
"""By id, in the order in which they are listed. Filled when `mutants` is imported."""


def mutant(mutant_id: str, description: str, breaks: str) -> Callable[[type[_Variant]], type[_Variant]]:
    """Return a decorator that registers a class as a mutant, which replaces the part that it is derived from."""

    def register(variant: type[_Variant]) -> type[_Variant]:
        name = next(name for name in Parts.__struct_fields__ if issubclass(variant, getattr(Parts(), name)))
        parts = msgspec.structs.replace(Parts(), **{name: variant})
        MUTANTS[mutant_id] = Mutant(mutant_id, description, breaks, parts)
        return variant

    return register
