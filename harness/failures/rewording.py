"""Today's words for the signatures that earlier releases have stored.

Stored files never change. So a signature is reworded whenever it is shown or compared. An earlier signature of a crash
has no such counterpart, because it lacks the title; see `replay.recorded`.
"""

from __future__ import annotations

import re
from functools import lru_cache

_UNHEALTHY = (
    r"recovery: liveness the cluster was not healthy (?:s|in time) after the last (?:fault was healed|operation)"
)
_PROBLEMS = {
    "no answer from": "a node does not answer",
    "nodes lead none": "no node leads",
    "nodes lead": "several nodes lead",
    "does not follow": "a node does not follow the leader",
    "it did not form": "the cluster did not form",
    "it serves reads but no write": "the cluster serves reads but no write",
    " and a node exited": ", and a node exited",
    "and a node exited": "a node exited",
}
_RULES = {
    r"recovery: liveness keys were not served (?:s|in time) after the last (?:fault was healed|operation)": (
        "recovery: keys are not served"
    ),
    r"recovery: liveness keys were not served (?:within s|in time) while only (.*) was in force": (
        r"recovery: keys are not served under \1"
    ),
    r"recovery: liveness no (\w+) succeeded while no fault was in force": r"recovery: \1s stall without a fault",
    r"recovery: it does not stay up": "recovery: the cluster does not stay up",
}


@lru_cache(maxsize=1024)
def reword_signatures(text: str) -> str:
    """Return the text of one or more signatures, such as `recovery: keys are not served`, in today's words."""
    text = re.sub(rf"{_UNHEALTHY} ?([^(\n]*[^(\n ])?", _reword_problem, text)
    for stored, current in _RULES.items():
        text = re.sub(stored, current, text)
    return re.sub(r"(?m)^invariants: (.*)", _keep_name_of_invariant, text)


def _reword_problem(match: re.Match[str]) -> str:
    problem = re.sub("|".join(_PROBLEMS), lambda words: _PROBLEMS[words[0]], match[1] or "")
    return f"recovery: {problem or 'the cluster is not healthy'}"


def _keep_name_of_invariant(match: re.Match[str]) -> str:
    from splitbrain.checkers.raft.violations import Property  # few commands need it

    names = (invariant.value[0] for invariant in Property)
    return next((f"invariants: {name}" for name in names if match[1].startswith(f"{name} ")), match[0])
