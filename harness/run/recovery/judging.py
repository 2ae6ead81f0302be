"""Turn the answers of an audit into the outcomes of its obligations. Nothing here has a clock or does I/O.

A duty has failed if it is still open after its last tries. Of several duties that fail alike, only one has had these.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence, Set
from functools import partial
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from splitbrain.checkers.history import Key
from splitbrain.checkers.history.display import format_key
from splitbrain.harness.checks.findings import MISSING_DATA_RULE
from splitbrain.harness.checks.liveness import DEAF_NODE_RULE
from splitbrain.harness.checks.obligations import (
    ANY_NODE,
    CATCH_UP,
    EVERY_KEY,
    FAILED,
    MET,
    NEW_KEY,
    ONE_NODE,
    READS,
    SEVERAL_KEYS,
    SIZE,
    STEADY,
    Evidence,
    Obligation,
)
from splitbrain.harness.checks.successes import blur_error
from splitbrain.harness.checks.topology import Topology
from splitbrain.harness.environments.base import Node
from splitbrain.harness.run.recovery.duties import (
    NOT_ASKED,
    Action,
    Answer,
    Answers,
    Duty,
    list_behind,
    list_pending,
    list_servers,
)

STEADY_S = 2.0
"""For how long the cluster must serve without an outage."""
_OUTAGE_S = 1.0
"""A request that keeps failing for this long shows an outage."""

_ANYWHERE_RULES = {
    NEW_KEY: "{kind} no longer succeeds on a new key",
    SIZE: "a size of value is no longer accepted",
    SEVERAL_KEYS: "{kind} no longer succeeds on several keys",
}
"""The rule for a request that no node serves, by topic. Rules go into signatures, and must not change."""


class Terms(Struct, frozen=True, kw_only=True):
    """What the judge has to know besides the answers."""

    topology: Topology
    history_shows_lag: bool
    """Whether the check of the history reports an update that the last read of a key lacks."""
    last_write_wins: bool = False
    """Whether the adapter promises that no write loses to an earlier write."""
    loss_errors: Set[str] = frozenset()
    """The errors with which the fresh cluster has lost requests, as `blur_error` returns them."""
    recent_s: float
    """A replica whose answers have changed this shortly before its last try may only be slow."""
    name_key: Callable[[Key], str]
    gather: Callable[[Key, Sequence[Answer]], Evidence]
    """Returns the evidence for refusals of a key or, given None, for refusals at their nodes."""


def list_failed(answers: Answers) -> list[Duty]:
    has_had_last_try = [duty for duty, own in answers.items() if any(answer.is_last_try for answer in own)]
    return [duty for duty in has_had_last_try if list_pending(duty, answers[duty])]


def list_catching_up(answers: Answers, terms: Terms) -> set[Node]:
    """Return the replicas that were behind when their time was up, but were still making progress."""
    behind = (list_behind(duty, answers[duty]) for duty in list_failed(answers))
    return {node for nodes in behind if nodes and _is_catching_up(nodes, answers, terms) for node in nodes}


def judge(answers: Answers, terms: Terms) -> list[Obligation]:
    """Return one obligation for each kind of failure, and then what was met."""
    failures: dict[object, Obligation] = {}
    catching_up = list_catching_up(answers, terms)
    for duty in list_failed(answers):
        failure = _describe_failure(duty, answers, terms)
        blamed = failure.nodes if failure.topic in (ONE_NODE, READS) else ()
        if not blamed or not catching_up.issuperset(blamed):  # a probe may wait for its own update
            failures.setdefault((failure.topic, failure.rule, failure.if_failed, blamed), failure)
    return [*failures.values(), *_find_silent_replicas(answers, terms), *_list_met(answers)]


def _find_silent_replicas(answers: Answers, terms: Terms) -> Iterator[Obligation]:
    """Without a row, nothing tells whether a node that has stopped before its final reads had to serve them."""
    final = [duty for duty, own in answers.items() if duty.action is Action.FINAL_READ and own]
    if not final or final[0].kind in terms.topology.rows:
        return
    readers = set[Node]().union(*(list_servers(own) for duty, own in answers.items() if duty.action is Action.LOOK))
    if silent := sorted(readers.difference(*(list_servers(answers[duty]) for duty in final))):
        problem = f"{', '.join(silent)} answered no final read, and is not known to agree with the other replicas"
        yield Obligation(topic=READS, outcome=FAILED, if_failed="unknown", problem=problem, advice="declare `serves`")


def _describe_failure(duty: Duty, answers: Answers, terms: Terms) -> Obligation:
    own = answers[duty]
    if behind := list_behind(duty, own):
        return _describe_lag(duty, behind, answers, terms)

    nodes = list_pending(duty, own)
    refusals = _list_refusals(own)
    is_about_node = duty.topic == ONE_NODE or (bool(duty.owing) and len(duty.keys) > 1)
    is_served_elsewhere = bool(list_servers(own)) or (is_about_node and _is_served(duty.kind, answers))
    if is_served_elsewhere:
        refusals = [answer for answer in refusals if answer.node in nodes]
    evidence = terms.gather(duty.keys[0] if len(duty.keys) == 1 else None, refusals)
    if duty.group is not None:
        evidence = replace(evidence, last_update="")  # it may have had other keys
    failure = Obligation(topic=duty.topic, outcome=FAILED, kind=duty.kind, nodes=(*nodes,), evidence=evidence)
    if is_served_elsewhere:
        return _blame_nodes(failure, duty, answers, terms)
    if duty.topic == EVERY_KEY:
        return replace(failure, unserved=_list_unserved(answers))
    # The preparation of the key is to blame only if the duty's own request never got its turn.
    kinds = [answer.refused_kind for answer in refusals]
    kind = duty.kind if duty.kind in kinds or not kinds else kinds[-1]
    return _blame_cluster(failure, duty, kind, answers, terms)


def _list_refusals(answers: Sequence[Answer]) -> list[Answer]:
    return [answer for answer in answers if answer.error not in (None, NOT_ASKED)]


def _is_served(kind: str, answers: Answers) -> bool:
    return any(list_servers(own) for duty, own in answers.items() if duty.kind == kind)


def _list_unserved(answers: Answers) -> list[Key]:
    unserved = (duty for duty, own in answers.items() if duty.topic == EVERY_KEY and own and not list_servers(own))
    return list(dict.fromkeys(duty.keys[0] for duty in unserved))


def _blame_nodes(failure: Obligation, duty: Duty, answers: Answers, terms: Terms) -> Obligation:
    """Return the failure of nodes that owe what another node serves."""
    names = ", ".join(failure.nodes)
    failure = replace(failure, topic=ONE_NODE, advice=_advise_on_row(duty.kind, terms))

    servers = ", ".join(sorted(list_servers(answers[duty])))
    if servers and duty.min_servers > 1:
        problem = f"only {servers} can read {terms.name_key(duty.keys[0])}, and not {duty.min_servers} nodes"
        return replace(failure, nodes=(), problem=problem, rule="a key has too few replicas")
    if not any(list_servers(own).intersection(failure.nodes) for own in answers.values()):
        # The key of the duty is an accident, so the evidence is that of the nodes.
        evidence = terms.gather(None, [each for each in _list_refusals(answers[duty]) if each.node in failure.nodes])
        problem = f"the clients of {names} no longer succeed"
        return replace(failure, problem=problem, rule=DEAF_NODE_RULE, evidence=evidence)
    problem = f"{names} no longer serves {_name_request(duty, duty.kind, terms)}"
    if duty.topic == EVERY_KEY:
        return replace(failure, topic=READS, problem=problem, rule="a node no longer serves a key")
    return replace(failure, problem=problem, rule=f"{duty.kind} no longer succeeds at a node")


def _advise_on_row(kind: str, terms: Terms) -> str:
    row = terms.topology.rows[kind]
    advice = "if a node may refuse clients after a fault, set `may_rejoin_as_standby = True`"
    if row.is_declared:
        return advice
    learned = f'this rests on `serves = "{row.serves}"`, which was learned for {kind} before the faults'
    return f"{learned}; declare `serves` if that is wrong, or {advice}"


def _blame_cluster(failure: Obligation, duty: Duty, kind: str, answers: Answers, terms: Terms) -> Obligation:
    """Return the failure of a request that no node serves."""
    nodes = tuple(node for node in duty.nodes if any(answer.node == node for answer in answers[duty]))
    failure = replace(failure, kind=kind, nodes=nodes)
    if not _is_served(kind, answers):
        problem = f"{kind} no longer succeeds at any node"
        return replace(failure, topic=ANY_NODE, nodes=(), problem=problem, rule=f"{kind} no longer succeeds")
    return replace(
        failure,
        problem=f"{_name_request(duty, kind, terms)} no longer succeeds at {', '.join(nodes)}",
        rule=_ANYWHERE_RULES.get(duty.topic, "{kind} no longer succeeds on a key").format(kind=kind),
        advice="if the system has a quota of keys, set `max_keys`" if duty.topic == NEW_KEY else "",
    )


def _name_request(duty: Duty, kind: str, terms: Terms) -> str:
    if duty.group is not None:
        return f"{kind} on keys {' and '.join(map(format_key, duty.group.keys))} together"
    if len(duty.keys) > 1:
        return kind
    size = "" if duty.size is None else f" of {duty.size} bytes"
    age = "the new " if duty.topic == NEW_KEY and duty.keys != (None,) else ""
    return f"{kind}{size} on {age}{terms.name_key(duty.keys[0])}"


def _describe_lag(duty: Duty, nodes: Sequence[Node], answers: Answers, terms: Terms) -> Obligation:
    own = answers[duty]
    key = duty.keys[0]
    names = ", ".join(sorted(nodes))
    last = next(answer for answer in reversed(own) if answer.node in nodes)
    evidence = replace(terms.gather(key, ()), node=nodes[0])
    fail = partial(Obligation, topic=CATCH_UP, outcome=FAILED, nodes=(*nodes,), evidence=evidence)
    if _is_catching_up(nodes, answers, terms):
        problem = f"{names} {'was' if len(nodes) == 1 else 'were'} still catching up at the recovery timeout"
        return fail(problem=problem, advice="raise `recovery_timeout_s` or --recovery-timeout", if_failed="unknown")
    if last.missing is None:
        return fail(problem=f"the replicas still differ on {terms.name_key(key)}")

    problem = f"acknowledged data is missing: at {names}, {terms.name_key(key)} still lacks {last.missing.description}"
    is_everywhere = not any(answer.is_good for answer in own)
    if not last.missing.is_certain and is_everywhere and not terms.last_write_wins:
        problem = f"{terms.name_key(key)} shows an older write instead of {last.missing.description}"
        return fail(problem=problem, advice="set `last_write_wins` to say whether that is allowed", if_failed="unknown")
    # Without a rule, the failure is left to the check of the history, which has a counterexample.
    is_in_history = terms.history_shows_lag and (last.missing.is_certain if is_everywhere else duty.must_agree)
    return fail(problem=problem, rule="" if is_in_history else MISSING_DATA_RULE)


def _is_catching_up(nodes: Sequence[Node], answers: Answers, terms: Terms) -> bool:
    # After the first such failure, lagging keys are no longer watched, and only the audit's own updates would show.
    end_s = min(answers[failed][-1].asked_s for failed in list_failed(answers) if list_behind(failed, answers[failed]))
    looks = [own for duty, own in answers.items() if duty.action is Action.LOOK]
    changes_s = (change_s for own in looks for node in nodes for change_s in _list_changes_s(own, node))
    return any(end_s - terms.recent_s <= change_s <= end_s for change_s in changes_s)


def _list_changes_s(answers: Sequence[Answer], node: Node) -> list[float]:
    shown = [answer for answer in answers if answer.node == node and answer.error is None]
    return [new.asked_s for old, new in pairwise(shown) if new.content != old.content]


def _list_met(answers: Answers) -> Iterator[Obligation]:
    """Yield the keys that each node has shown or updated, and the keys of each other topic."""
    keys = defaultdict[tuple[str, str, tuple[Node, ...]], set[Key]](set)
    for duty, own in answers.items():
        is_look = duty.topic == EVERY_KEY
        for answer in own:
            if answer.error is None:
                keys[READS if is_look else ONE_NODE, duty.kind, (answer.node,)].add(answer.key)
        is_met = list_servers(own) if is_look else own and not list_pending(duty, own)
        if is_met and duty.topic not in (ONE_NODE, ANY_NODE, STEADY):
            keys[duty.topic, "", ()].update(duty.keys if duty.group is None else duty.group.keys)
    for (topic, kind, nodes), own_keys in sorted(keys.items()):
        yield Obligation(topic=topic, outcome=MET, kind=kind, nodes=nodes, keys=len(own_keys))


# -- staying up


def measure_uptime_s(answers: Answers, terms: Terms) -> float:
    """Return for how long the cluster has served the duties of the topic `STEADY` since its last outage."""
    outages = set(list_outages(answers, terms))
    uptime_s = 0.0
    for earlier, beat in pairwise(_list_beats(answers)):
        # Even the last try of an outage may have waited for the cluster to come back.
        if earlier in outages or beat in outages:
            uptime_s = 0
        else:
            uptime_s += answers[beat][0].asked_s - answers[earlier][-1].asked_s
    return uptime_s


def _list_beats(answers: Answers) -> list[Duty]:
    return [duty for duty, own in answers.items() if duty.topic == STEADY and own]


def list_outages(answers: Answers, terms: Terms) -> list[Duty]:
    """Return the beats that have failed for long. That time begins when a node is asked that serves the key."""
    served = {(duty.kind, each.node, each.key) for duty, own in answers.items() for each in own if each.error is None}
    outages = []
    for duty in _list_beats(answers):
        tries = [answer for answer in answers[duty] if answer.error != NOT_ASKED]
        first = next((index for index, each in enumerate(tries) if (duty.kind, each.node, each.key) in served), None)
        if first is None or _shows_outage(tries[first:], terms):
            outages.append(duty)
    return outages


def _shows_outage(answers: Sequence[Answer], terms: Terms) -> bool:
    """Return whether a request has failed for long. One try is free if the fresh cluster has lost one that way."""
    tries = [(later.asked_s - earlier.asked_s, blur_error(earlier.error)) for earlier, later in pairwise(answers)]
    free_s = max((duration_s for duration_s, error in tries if error in terms.loss_errors), default=0)
    return answers[-1].error is not None or answers[-1].asked_s - answers[0].asked_s - free_s >= _OUTAGE_S


def judge_uptime(answers: Answers, terms: Terms) -> Obligation:
    """Return whether the cluster has stayed up in the end."""
    if measure_uptime_s(answers, terms) >= STEADY_S:
        return Obligation(topic=STEADY, outcome=MET)
    outages = list_outages(answers, terms)
    refusals = [answer for duty in outages for answer in _list_refusals(answers[duty])]
    problem = f"it does not stay up: it had {len(outages)} outages, and never served for {STEADY_S:g} s between them"
    evidence = terms.gather(None, refusals)
    rule = "the cluster does not stay up"
    failure = Obligation(topic=STEADY, outcome=FAILED, problem=problem, rule=rule, evidence=evidence)
    rests_on_row = bool(outages) and all(duty.owing for duty in outages)
    return replace(failure, advice=_advise_on_row(outages[0].kind, terms)) if rests_on_row else failure
