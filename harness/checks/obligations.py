"""What an audit asks of a healed cluster, and how each such obligation has ended.

The stages of `run.recovery` return obligations. `checks.findings` derives the failures and the warnings from them, and
`checks.audit` the line that says what was looked at.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Key
from splitbrain.checkers.history.display import format_key
from splitbrain.harness.environments.base import Node

MET: Final = "met"
FAILED: Final = "failed"
NOT_TRIED: Final = "not tried"

# The topics of obligations. Programs may rely on these names.
EVERY_KEY: Final = "every key"
"""Some node serves each key."""
ANY_NODE: Final = "any node"
"""A kind of operation succeeds at some node."""
ONE_NODE: Final = "one node"
"""A kind of operation succeeds at a node that has served it before."""
NEW_KEY: Final = "new key"
"""Some node accepts an update of a key that has never been used."""
OLD_KEY: Final = "old key"
"""Some node accepts each kind of update of a key that holds data."""
SIZE: Final = "size"
"""Some node accepts a value as large as one that the same key has accepted before."""
SEVERAL_KEYS: Final = "several keys"
"""A transaction or a transfer that names several keys succeeds, if it did so before the faults."""
STEADY: Final = "steady"
"""The cluster serves for two seconds without an outage."""
READS: Final = "reads"
"""The keys are read through a node."""
CATCH_UP: Final = "catch-up"
"""A node whose reads may lag shows every acknowledged update."""
LEADER: Final = "leader"
"""The keys are read through a node while it leads, so that the answers come from its own copy."""
RESTART: Final = "restart"
"""All nodes are restarted before the keys are read again, so that the answers come from their disks."""
CUSTOM_FAULT: Final = "custom fault"
"""A custom fault that had worked, and whose last call at a node has failed, works at that node again."""

MORE_TIME_ADVICE: Final = "raise --recovery-timeout to read more"


class Evidence(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Where the cluster has failed to meet a requirement of the audit."""

    key: Key = None
    """The key on which the cluster failed."""
    last_update: str = ""
    """The last acknowledged update of that key."""
    node: Node | None = None
    """The node that failed."""
    error: str = ""
    """A typical error of that node."""


class Obligation(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Something that the audit requires of a healed cluster, and whether the cluster did it."""

    topic: str
    """What had to happen, as listed under "Topics of the audit"."""
    outcome: Literal["met", "failed", "not tried"]
    """Whether it happened."""
    kind: str = ""
    """The kind of operation, or the name of the custom fault. For the topic `leader`, it is `after restart` if the
    reads came after the restart of all nodes.
    """
    nodes: tuple[Node, ...] = ()
    """The nodes that did what was required, or else the nodes that were asked to."""
    keys: int = 0
    """The number of keys on which the requirement was met."""
    if_failed: Literal["invalid", "unknown", "warning"] = "invalid"
    """What a failure does to the run. If the field is absent, a failure makes the run invalid. A requirement that was
    not tried causes a warning.
    """
    problem: str = ""
    """What went wrong or was left out, unless another failure is the reason."""
    advice: str = ""
    """What to do about the problem."""
    rule: str = ""
    """The text that goes into the signature of a failure. It never changes between releases."""
    evidence: Evidence | None = None
    """Where the requirement was not met."""
    unserved: Sequence[Key] = ()
    """For the topic `every key`, the keys that no node served."""
    variant: str = ""
    """In a run of release 0.3.0, what sets a warning apart from the other warnings of its topic."""
    is_blocked: bool = False
    """True if another failure of the run kept the requirement from being tried or decided."""


def combine_met(obligations: Iterable[Obligation]) -> list[Obligation]:
    """Return the obligations, with one entry for all the keys or sizes of a sample that have met theirs."""
    combined: list[Obligation] = []
    positions: dict[tuple[str, str], int] = {}
    for obligation in obligations:
        sample = obligation.topic, obligation.kind
        if obligation.outcome != MET or obligation.topic not in (NEW_KEY, OLD_KEY, SIZE):
            combined.append(obligation)
        elif sample not in positions:
            positions[sample] = len(combined)
            combined.append(obligation)
        else:
            earlier = combined[positions[sample]]
            nodes = tuple(sorted({*earlier.nodes, *obligation.nodes}))
            combined[positions[sample]] = replace(earlier, nodes=nodes, keys=earlier.keys + obligation.keys)
    return combined


def describe_evidence(evidence: Evidence | None) -> str:
    """Return the clauses that follow the description of a failure, each with its semicolon."""
    if evidence is None:
        return ""
    subject = "" if evidence.key is None else f" of key {format_key(evidence.key)}"
    update = f"; last update{subject}: {evidence.last_update}" if evidence.last_update else ""
    text = evidence.error.removesuffix(".")  # the caller ends the sentence
    error = f"; typical error at {evidence.node}: {text}" if text else ""
    return update + error
