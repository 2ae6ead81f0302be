"""The violations that the rules can find: the invariant that each violation breaks, and its message."""

from collections.abc import Mapping, Sequence
from enum import Enum


class Property(Enum):
    """An invariant: its name, and the section of the extended Raft paper that requires it.

    The name is the rule in the signature of a failure. It says no more, because chance decides which of an invariant's
    findings a run has first.
    """

    ELECTION_SAFETY = "Election Safety", "5.2"
    LEADER_APPEND_ONLY = "Leader Append-Only", "5.3"
    LOG_MATCHING = "Log Matching", "5.3"
    LEADER_COMPLETENESS = "Leader Completeness", "5.4"
    STATE_MACHINE_SAFETY = "State Machine Safety", "5.4.3"
    MONOTONIC_TERM = "Monotonic Term", "5.1"
    ONE_VOTE = "One Vote per Term", "5.2"
    ELECTED_BY_MAJORITY = "Election by a Majority", "5.2"
    DURABLE_STATE = "Durable State", "5, figure 2"
    MONOTONIC_COMMIT = "Monotonic Commit Index", "5, figure 2"
    COMMITTED_STAYS = "Committed Entries Stay", "5.3"
    OWN_TERM = "Commitment by the Leader's Own Term", "5.4.2"
    DURABLE_MAJORITY = "Commitment by a Durable Majority", "5.3"
    APPLY_IN_ORDER = "Application in Log Order", "5.3"
    SAME_STATE = "Deterministic State Machines", "2"
    HONEST_REPLIES = "Replies Follow Application", "5.3"
    FRESH_READS = "Linearizable Reads", "8"
    OVERLAPPING_MAJORITIES = "Overlapping Majorities", "6"
    ONE_CHANGE = "One Membership Change at a Time", "6"
    LATEST_CONFIGURATION = "Latest Configuration in Use", "6"
    HONEST_ACKS = "Truthful Acknowledgements", "5.1, 5.3"
    EXECUTED_ONCE = "Commands Execute Once", "8"


class Finding(Enum):
    """A violated property, and the sentence that explains it.

    The sentence is a template for facts such as `{node}`. `{names}` is a list of nodes.
    """

    TWO_VOTES = (
        Property.ONE_VOTE,
        "{node} voted for {earlier} and for {candidate} in term {term}",
    )
    VOTE_FORGOTTEN = (
        Property.ONE_VOTE,
        "{node} forgot in term {term} that it had voted for {candidate}",
    )
    TWO_LEADERS = (
        Property.ELECTION_SAFETY,
        "{first_node} and {node} were both elected in term {term}",
    )
    ELECTED_BY_FEW = (
        Property.ELECTED_BY_MAJORITY,
        "{node} leads term {term} with the durable votes of {names} alone",
    )
    ELECTED_WITHOUT_ENTRY = (
        Property.LEADER_COMPLETENESS,
        "entry {entry} of term {entry_term} was committed in term {term}, "
        "but {node} became the leader of term {later} without it",
    )
    APPLIED_OUT_OF_ORDER = (
        Property.APPLY_IN_ORDER,
        "{node} applied entry {entry} after {applied}, when {committed} was committed",
    )
    WENT_BACK_TO_SNAPSHOT = (
        Property.APPLY_IN_ORDER,
        "{node} had applied entry {applied}, and went back to a snapshot of {entry}",
    )
    OTHER_ENTRY_APPLIED = (
        Property.STATE_MACHINE_SAFETY,
        "{node} applied a different entry at index {entry} than {first_node} had",
    )
    OTHER_STATE = (
        Property.SAME_STATE,
        "{node} applied the same entries up to {entry} as {first_node} had, but its state differs",
    )
    CONFLICT_WITH_SNAPSHOT = (
        Property.LOG_MATCHING,
        "{node} kept entries up to {last} that conflict with a snapshot of {entry}",
    )
    TWO_ENTRIES = (
        Property.LOG_MATCHING,
        "the logs of {first_node} and {last_node} have an entry {entry} of term {term}, but differ there or before",
    )
    GAP_IN_LOG = (
        Property.LOG_MATCHING,
        "{node} put entry {entry} after entry {last}",
    )
    GAP_IN_LEADERS_LOG = (
        Property.LEADER_APPEND_ONLY,
        "{node} put entry {entry} after entry {last}",
    )
    LEADER_REMOVED_ENTRY = (
        Property.LEADER_APPEND_ONLY,
        "{node} removed entry {entry} from its log while it led term {term}",
    )
    CURRENT_TERM_REMOVED = (
        Property.LEADER_APPEND_ONLY,
        "{node} removed entry {entry} of term {term} in that very term, whose leader removes nothing",
    )
    REPLIED_BEFORE_APPLYING = (
        Property.HONEST_REPLIES,
        "{node} replied to the command in entry {entry} before applying it",
    )
    REPLIED_FOR_OTHER_ENTRY = (
        Property.HONEST_REPLIES,
        "{node} replied to the command in entry {entry}, but a different entry was applied there",
    )
    REFUSED_BUT_APPLIED = (
        Property.HONEST_REPLIES,
        "a client was told that its command (entry {entry}) would never take effect, but it was applied",
    )
    READ_UNCONFIRMED = (
        Property.FRESH_READS,
        "{node} served a read without confirming with a majority that it still led",
    )
    READ_CONFIRMED_BY_FEW = (
        Property.FRESH_READS,
        "{node} served a read that only {names} had confirmed, which is not a majority",
    )
    READ_TOO_EARLY = (
        Property.FRESH_READS,
        "{node} served a read before it had committed an entry of its own term {term}",
    )
    READ_BEFORE_APPLYING = (
        Property.FRESH_READS,
        "{node} had applied entry {applied} when it served a read that came in after entry {entry} was committed",
    )
    TRUNCATED_CONFIGURATION = (
        Property.LATEST_CONFIGURATION,
        "{node} still uses the configuration in entry {entry}, which it truncated",
    )
    OTHER_CONFIGURATION = (
        Property.LATEST_CONFIGURATION,
        "{node} uses the voters {used}, but up to entry {entry} its log has {expected}",
    )
    MAJORITIES_APART = (
        Property.OVERLAPPING_MAJORITIES,
        "{node} changed the voters from {before} to {voters} in entry {entry}, "
        "so that an old and a new majority need not share a member",
    )
    COMMITTED_REMOVED = (
        Property.COMMITTED_STAYS,
        "{node} removed entry {entry}, although it knew that {committed} was committed",
    )
    COMMITTED_BEYOND_LOG = (
        Property.COMMITTED_STAYS,
        "{node} knew that entry {committed} was committed, and its log ended at {last}",
    )
    OLD_TERM_COMMITTED = (
        Property.OWN_TERM,
        "{node} committed entry {entry} of term {entry_term} by counting replicas in term {term}",
    )
    COMMITTED_BY_FEW = (
        Property.DURABLE_MAJORITY,
        "{node} committed entry {entry} when it was durable on {names} alone",
    )
    TWO_CHANGES = (
        Property.ONE_CHANGE,
        "{node} changed the configuration in entry {entry} before it had committed "
        "the last change, in entry {last}, and an entry of its own term {term}",
    )
    VOTE_LOST = (
        Property.DURABLE_STATE,
        "{node} voted for {candidate} in term {term}, but lost that vote across a restart",
    )
    TERM_LOST = (
        Property.DURABLE_STATE,
        "{node} restarted in term {term} with an entry of term {entry_term}",
    )
    ENTRIES_LOST = (
        Property.DURABLE_STATE,
        "{node} had persisted entries up to {saved}, but a restart left only {last}",
    )
    TERM_WENT_BACK = (
        Property.MONOTONIC_TERM,
        "{node} went back from term {before} to {term}",
    )
    COMMIT_WENT_BACK = (
        Property.MONOTONIC_COMMIT,
        "the commit index of {node} fell from {before} to {committed}",
    )
    FOLLOWED_ANOTHER = (
        Property.HONEST_ACKS,
        "{node} followed {peer} in term {term}, which {first_node} had won",
    )
    ACKED_UNSAVED = (
        Property.HONEST_ACKS,
        "{node} acknowledged entry {entry} before it was durable",
    )
    ACKED_OTHER_ENTRY = (
        Property.HONEST_ACKS,
        "{node} acknowledged its entry {entry} of term {entry_term}, which {peer}, the leader of term {term}, lacks",
    )
    TWO_OUTCOMES = (
        Property.EXECUTED_ONCE,
        "{node} answered a retry of command {sequence} of session {session} with a different outcome",
    )

    @property
    def property(self) -> Property:
        """The Raft property that this finding violates."""
        return self.value[0]

    def sentence(self, facts: Mapping[str, object]) -> str:
        """Return the finding's message, with `facts` filled into its template."""
        return self.value[1].format_map({**facts, "names": " and ".join(_names(facts)) or "no node"})


def _names(facts: Mapping[str, object]) -> Sequence[str]:
    """Return the node names under `names` in a finding's facts; empty if there are none."""
    names = facts.get("names", ())
    assert isinstance(names, Sequence), names
    return names
