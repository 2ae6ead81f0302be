"""Revisions: the numbered behaviours of splitbrain. A test stores its revision, so that its seed keeps its history.

Each revision includes the revisions before it, and adds the following. The fields of `Behaviour` have the details.

     2  Episodes begin after an update, and removed members may be left running.
     3  The run ends with an audit. Until then, the history is the same as in revision 2.
     4  Clients stop updating some keys around faults, and each round has an audit.
     5  Workloads have deletes and large values, and `explore` has preloads and operators' actions.
     6  The audit is a list of obligations with one deadline (`run.recovery`). Writers compete at the nodes that accept
        their key, and `explore` reads every node's copy (`run.copies`).
     7  Reading every node's copy includes reads of all keys through the followers. The audit also updates small
        shards, and the empty keys within `max_keys`. Writers and the audit wait less for nodes that never answer.
     8  The audit requires a sample of the old keys by the deadline before it reads all keys. It also writes each size
        of value to an old key, and sends fewer requests to nodes that time out.
     9  The audit reduces its load if a slow cluster times out under that load. It requires more old keys by the
        deadline, and asks every node before it reports that an update fails.
    10  A run that has failed still finishes its audit, and calls a custom fault again if its last call failed. The
        waits for convergence allow for wrong clocks, as the verdict does. A node that refuses its former keys gets a
        warning of its own. Old keys that refuse a large value are given a value that they have accepted before.
    11  Episodes can have a condition, and do not wait for a failover that cannot come. `points-actions` is the first
        profile. Some updates continue while recovery waits for a follower. Fewer rounds wait in full for eventual
        consistency.
    12  If the system has helpers, requests to them are points, and `explore` has the profile `points-requests`.

A test that names no revision gets the latest, unless someone may rely on the history that its seed used to give.
`default_revision.select_revision` applies the first of these rules that fits:

- A simulated program under a pytest marker without `seeds` gets the latest revision.
- The simulated Raft outside `explore`, and any test with explicit `operations`, get revision 1 if they have no
  `preload` and no closing faults. They get revision 2 instead if they use `explore`, or if they change the members of
  any system other than the simulated Raft itself.
- A simulation with a pinned seed (`seeds` in the marker, or `seed` in `simulate`) gets revision 3. It gets revision 5
  with `preload`, `max_value_bytes` or `eventual-register`, and revision 6 if it has closing faults or if the adapter
  sets `max_keys` or `may_rejoin_as_standby`. A subclass of the simulated Raft that sets either attribute does not get
  revision 1 either, unless the test has explicit `operations`.
- Any other test gets the latest revision.

If a pinned seed finds no violation in its default revision 3, but shows that the user's client can delete, it runs
again in revision 5. `replay` and `shrink` keep the revision of the run.

Only this module knows what a number means. Other code asks for a behaviour, as in `test.behaviour.retires_keys`.

To change what a seed does, add a field to `Behaviour`, and a revision that sets the field. Then add that revision's
digests to tests/harness/run/pinned_histories.json, and never change the earlier digests. Every revision is permanent,
so add as few as possible.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace


class Behaviour(Struct, frozen=True, kw_only=True):
    """splitbrain's choices that change the history of a seed. The defaults describe the first revision."""

    waits_for_update: bool = False
    """Whether an episode of `explore` begins after an update, and its steps wait as long as the nodes need."""
    members_linger: bool = False
    """Whether a member that a fault removes may be left running."""
    audit: Literal["never", "at the end", "each round"] = "never"
    """When recovery includes an audit. An audit at the end only extends a history, so a seed keeps its bugs."""
    retires_keys: bool = False
    """Whether a built-in workload stops updating the keys that a fault may have harmed (`workloads.retirement`)."""
    patient_final_reads: bool = False
    """Whether the final reads of a built-in workload run at full speed, and continue while they make progress."""
    varies_data: bool = False
    """Whether workloads delete data, and vary the size of values."""
    preloads: bool = False
    """Whether a test can write many keys before its first fault."""
    has_actions: bool = False
    """Whether `all` and `explore` include operators' actions, such as a compaction."""
    prolongs_nested: bool = False
    """Whether the profile `nested` exceeds the default time limit on real nodes, to play enough episodes."""
    notices_exits: bool = False
    """Whether a step of a round stops waiting for a node that has exited."""
    shortens_convergence: bool = False
    """Whether only the last examination of a run waits in full for eventual consistency."""
    has_obligations: bool = False
    """Whether an audit is a list of obligations with one deadline, and asks of a node only what it has proved."""
    follows_acceptance: bool = False
    """Whether more updates go to the nodes that accept a key, once another node has refused it."""
    reads_every_copy: bool = False
    """Whether a run of `explore` ends with reads under each leader, and with a restart of all nodes."""
    limits_keys: bool = False
    """Whether a built-in workload keeps to the adapter's `max_keys`."""
    closes_clients_in_order: bool = False
    """Whether the clients of a simulated program are closed in an order that does not depend on the heap."""
    audits_followers: bool = False
    """Whether the look at every copy also reads all keys through the followers, before and after they have led."""
    substitutes_new_keys: bool = False
    """Whether an audit probes one shared key, and in the end the empty keys, once `max_keys` allows no new keys."""
    samples_every_node: bool = False
    """Whether the sample of old keys has a key of each node, however small the node's shard is."""
    waits_before_sample: bool = False
    """Whether an eventually consistent system gets its whole time to converge before the sample is given up."""
    prefers_answering_nodes: bool = False
    """Whether an obligation's last tries begin without the nodes that hang, and a drain ends where it is served."""
    follows_sole_node: bool = False
    """Whether more updates go to the only node that accepts a key, even if the other nodes never answer."""
    allows_slow_streams: bool = False
    """Whether the time for streams to catch up grows with the operation timeout."""
    reads_sample_first: bool = False
    """Whether an audit holds a sample of the old keys to the deadline, before it reads all keys."""
    limits_hanging_tries: bool = False
    """Whether an audit avoids timeouts that would give a cluster more time, overload a node, or explain a loss."""
    samples_older_keys: bool = False
    """Whether keys that the last round's audit has created only top up the sample of old keys."""
    sizes_old_keys: bool = False
    """Whether an old key has to accept each size of value too, and not only a new key."""
    throttles_audits: bool = False
    """Whether an audit limits its concurrent operations once they have overloaded a node (`operations.throttle`)."""
    keeps_early_refusals: bool = False
    """Whether a replica that has refused the read before a probe's update owes that read from then on."""
    asks_every_node: bool = False
    """Whether a key fails its update only if every node has been asked, and not while the key could not be read."""
    chooses_likely_keys: bool = False
    """Whether an update that new keys refuse is tried on old keys that no quota and no limit on sizes would refuse."""
    repeats_last_request: bool = False
    """Whether the last tries of an unserved key ask a node again if its connection may have been closed as idle."""
    owes_preparation: bool = False
    """Whether an old key fails its obligation if it refuses the update that would prepare another kind of update."""
    surveys_more_keys: bool = False
    """Whether the survey reads twice as many keys as a node needs to count as having all."""
    keeps_lone_refusals: bool = False
    """Whether a node's refusal of a key stands although the node has read it in a transaction with other keys."""
    updates_whole_sample: bool = False
    """Whether a slow audit updates all keys of its timed sample but two, also if their reads may lag."""
    times_updates_from_heal: bool = False
    """Whether the deadline for updates of old keys counts from the heal, even if an earlier audit has followed it."""
    continues_after_failure: bool = False
    """Whether a run that has failed still does all that it can of its audit, so that no other failure is hidden."""
    repeats_failed_faults: bool = False
    """Whether a custom fault that had worked, and whose last call failed, is called again in the healed cluster."""
    steers_by_wrong_clocks: bool = False
    """Whether the checks that end a wait or a run early consult the ledger about clocks, as the final check does."""
    separates_former_keys: bool = False
    """Whether the keys that a node has served before are an obligation apart from the other keys that it refuses."""
    repeats_own_sizes: bool = False
    """Whether old keys that refuse a newer key's large value are given a value that they have accepted before."""
    has_conditions: bool = False
    """Whether episodes of `explore` can have a condition, and `points-actions` sweeps actions under conditions."""
    learns_failover: bool = False
    """Whether episodes stop waiting for a failover once such a wait has been in vain."""
    updates_during_catch_up: bool = False
    """Whether clients send some updates while recovery waits for a follower to catch up."""
    predicts_from_all_rounds: bool = False
    """Whether a round that has read keys of earlier rounds can still leave its final reads to the last examination."""
    has_requests: bool = False
    """Whether requests to helpers are points: `explore` sweeps them, and any pattern of `at=` may match them."""


_FIRST = Behaviour()
_SECOND = replace(_FIRST, waits_for_update=True, members_linger=True)
_THIRD = replace(_SECOND, audit="at the end")
_FOURTH = replace(_THIRD, audit="each round", retires_keys=True, patient_final_reads=True)
_FIFTH = replace(
    _FOURTH,
    varies_data=True,
    preloads=True,
    has_actions=True,
    prolongs_nested=True,
    notices_exits=True,
    shortens_convergence=True,
)
_SIXTH = replace(
    _FIFTH,
    has_obligations=True,
    follows_acceptance=True,
    reads_every_copy=True,
    limits_keys=True,
    closes_clients_in_order=True,
)
_SEVENTH = replace(
    _SIXTH,
    audits_followers=True,
    substitutes_new_keys=True,
    samples_every_node=True,
    waits_before_sample=True,
    prefers_answering_nodes=True,
    follows_sole_node=True,
    allows_slow_streams=True,
)
_EIGHTH = replace(
    _SEVENTH,
    reads_sample_first=True,
    limits_hanging_tries=True,
    samples_older_keys=True,
    sizes_old_keys=True,
)
_NINTH = replace(
    _EIGHTH,
    throttles_audits=True,
    keeps_early_refusals=True,
    asks_every_node=True,
    chooses_likely_keys=True,
    repeats_last_request=True,
    owes_preparation=True,
    surveys_more_keys=True,
    keeps_lone_refusals=True,
    updates_whole_sample=True,
    times_updates_from_heal=True,
)
_TENTH = replace(
    _NINTH,
    continues_after_failure=True,
    repeats_failed_faults=True,
    steers_by_wrong_clocks=True,
    separates_former_keys=True,
    repeats_own_sizes=True,
)
_ELEVENTH = replace(
    _TENTH,
    has_conditions=True,
    learns_failover=True,
    updates_during_catch_up=True,
    predicts_from_all_rounds=True,
)
_TWELFTH = replace(_ELEVENTH, has_requests=True)

_IN_ORDER = (_FIRST, _SECOND, _THIRD, _FOURTH, _FIFTH, _SIXTH, _SEVENTH, _EIGHTH, _NINTH, _TENTH, _ELEVENTH, _TWELFTH)
BEHAVIOURS: Mapping[int, Behaviour] = dict(enumerate(_IN_ORDER, start=1))

FIRST: Final = min(BEHAVIOURS)
LATEST: Final = max(BEHAVIOURS)

Revision = Literal[2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]
"""The revisions that a test can store. A test without a revision has the first."""


def find_first_revision(has_behaviour: Callable[[Behaviour], object]) -> int:
    """Return the first revision with some behaviour."""
    return next(number for number, behaviour in BEHAVIOURS.items() if has_behaviour(behaviour))
