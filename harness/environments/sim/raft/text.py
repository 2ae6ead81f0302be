"""Raft's messages, entries and changes of state as short phrases. `7@2` is the entry at index 7, of term 2."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby

import msgspec

from splitbrain.harness.environments.sim.raft.state import NodeState
from splitbrain.harness.safety.escape import short
from splitbrain.raft_impl import types
from splitbrain.raft_impl.codec import CONFIGURATION_MARK, decode_command, decode_configuration
from splitbrain.raft_impl.trace import TraceRecord

_MAX_ITEMS = 6
_MAX_COMMANDS = 3
_MAX_VALUE_LENGTH = 40


def _join(items: Iterable[str], limit: int = _MAX_ITEMS) -> str:
    """Return the last few items as a list in a sentence."""
    listed = list(items)
    return ", ".join(["...", *listed[-limit:]] if len(listed) > limit else listed) or "none"


def _format_value(value: object) -> str:
    return short(msgspec.json.encode(value).decode(), _MAX_VALUE_LENGTH)


def _format_position(index: int, term: int) -> str:
    return f"{index}@{term}"


# -- entries -----------------------------------------------------------------------------------------------------------


def describe_configuration(configuration: types.Configuration) -> str:
    """Return the voters, and during a change also the old voters, the learners or the planned voters."""
    voters = " ".join(configuration.voters) or "none"
    joint = f" jointly with {' '.join(configuration.outgoing)}" if configuration.outgoing else ""
    learners = f", learners {' '.join(configuration.learners)}" if configuration.learners else ""
    planned = f", changing to {' '.join(configuration.planned)}" if configuration.planned else ""
    return f"voters {voters}{joint}{learners}{planned}"


def describe_content(entry: types.Entry) -> str:
    """Return what an entry holds: a command, a configuration, or nothing."""
    if not entry.data:
        return "no-op"
    if entry.data[:1] == CONFIGURATION_MARK:
        return describe_configuration(decode_configuration(entry.data))
    return _describe_command(decode_command(entry.data))


def _describe_command(command: types.Command | types.Read) -> str:
    match command:
        case types.OpenSession():
            return "open session"
        case types.Read():
            return f"read [{command.key}]"
        case types.Write():
            text = f"write [{command.key}] {_format_value(command.value)}"
        case types.Cas():
            text = f"cas [{command.key}] {_format_value(command.old)} to {_format_value(command.new)}"
        case types.Transaction():
            text = f"transaction {_join(map(_describe_command, command.steps))}"
    return text if command.session is None else f"{text}, session {command.session} #{command.sequence}"


def _format_entries(entries: Sequence[types.Entry]) -> str:
    """Return the indexes and terms of entries, such as `1-3@1, 4@2`."""
    runs = ((term, [entry.index for entry in run]) for term, run in groupby(entries, lambda entry: entry.term))
    return _join(f"{run[0]}-{run[-1]}@{term}" if len(run) > 1 else f"{run[0]}@{term}" for term, run in runs)


def _describe_entries(entries: Sequence[types.Entry]) -> str:
    """Return the entries with their content if they are few, and else only their indexes and terms."""
    if len(entries) > _MAX_COMMANDS:
        return _format_entries(entries)
    return ", ".join(f"{_format_entries([entry])} ({describe_content(entry)})" for entry in entries)


# -- messages ----------------------------------------------------------------------------------------------------------


def name_message(message: types.Message) -> str:
    """Return the type of a message, and the answer if it is a reply."""
    name = type(message).__name__
    if isinstance(message, types.PreVoteReply | types.VoteReply):
        return f"{name} {'granted' if message.granted else 'refused'}"
    if isinstance(message, types.AppendReply):
        return f"{name} {'success' if message.success else 'rejected'}"
    return name


def describe_fields(message: types.Message) -> str:
    """Return the fields of a message that `name_message` omits."""
    fields = ""
    match message:
        case types.PreVote() | types.RequestVote():
            fields = f", last entry {_format_position(message.last_index, message.last_term)}"
        case types.AppendEntries():
            previous = _format_position(message.prev_index, message.prev_term)
            fields = f", prev {previous}, entries {_format_entries(message.entries)}, commit {message.commit}"
        case types.AppendReply(success=True):
            fields = f", index {message.index}"
        case types.AppendReply():
            fields = f", prev index {message.index}, hint {_format_position(message.hint_index, message.hint_term)}"
        case types.Heartbeat():
            fields = f", commit {message.commit}, round {message.round}"
        case types.HeartbeatReply():
            fields = f", round {message.round}"
        case types.InstallSnapshot():
            chunk = f"offset {message.offset}, {len(message.data)} of {message.size} bytes"
            fields = f", up to {_format_position(message.index, message.index_term)}, {chunk}"
        case types.SnapshotReply():
            fields = f", up to index {message.index}, expects offset {message.received}"
    return f"term {message.term}{fields}"


def describe_request(request: types.Request) -> str:
    """Return the arguments of a client's request."""
    arguments = {"cas": (request.old, request.new), "write": (request.value,)}.get(request.op, ())
    if request.op == "change_membership" and isinstance(request.value, dict):
        return f"voters {' '.join(map(str, request.value))}"
    if request.op == "transaction":
        arguments = (request.value,)
    key = "" if request.key is None else f"[{request.key}] "
    session = "" if request.session is None else f", session {request.session} #{request.sequence}"
    return f"{key}{' to '.join(map(_format_value, arguments))}".strip() + session


def describe_reply(request: types.Request, reply: types.Reply) -> str:
    """Return the result or the error in a reply to a client."""
    if not reply.ok and reply.error != "mismatch":
        return f"{reply.error}, {'did not take effect' if reply.definite else 'may take effect'}"
    if reply.session is not None:
        return f"session {reply.session}"
    has_value = request.op == "read" or reply.value is not None or not reply.ok
    value = f"value {_format_value(reply.value)}" if has_value else ""
    return ", ".join(filter(None, [reply.error, value, f"version {reply.version}" if reply.version else ""]))


# -- states ------------------------------------------------------------------------------------------------------------


def describe_register(register: tuple[object, int]) -> str:
    """Return a register's value and version."""
    return f"{_format_value(register[0])} (version {register[1]})"


def _describe_registers(registers: Mapping[str, tuple[object, int]]) -> str:
    return _join(f"[{key}] = {describe_register(register)}" for key, register in registers.items())


def describe_sessions(sessions: Mapping[int, int], limit: int = _MAX_ITEMS) -> str:
    """Return the sessions, each with its latest sequence number."""
    return _join((f"{session} #{sequence}" for session, sequence in sorted(sessions.items())), limit)


def describe_indexes(indexes: Mapping[str, int]) -> str:
    """Return a leader's match index or next index for each peer."""
    return ", ".join(f"{peer} = {index}" for peer, index in indexes.items())


def describe_files(sizes: Mapping[str, int]) -> str:
    """Return the names and sizes of a node's files."""
    return f"files {_join(f'{name} ({size} bytes)' for name, size in sizes.items())}"


def describe_snapshot(snapshot: types.Snapshot) -> str:
    """Return the last entry of a snapshot, and the state in it."""
    sessions = describe_sessions({session: latest[0] for session, latest in snapshot.state.sessions.items()})
    content = f"registers {_describe_registers(snapshot.state.registers)}; sessions {sessions}"
    return f"up to {_format_position(snapshot.index, snapshot.term)} ({content})"


def describe_state(state: NodeState) -> str:
    """Return the part of a node's state that has to survive a restart."""
    durable = f" (synced up to {state.durable})" if state.durable < state.last[0] else ""
    snapshot = f", snapshot {describe_snapshot(state.snapshot)}" if state.snapshot else ""
    log = _format_entries(state.entries) if state.entries else "empty"
    return f"term {state.term}, vote {state.vote or 'none'}, log {log}{durable}{snapshot}"


def describe_trace_record(record: TraceRecord) -> str | None:
    """Return what a trace record tells beyond the node's state: what has become durable, or who confirmed a read."""
    match record.kind:
        case "vote":
            return f"vote for {record.candidate} in term {record.vote_term} is durable"
        case "save":
            return f"entries up to {record.index}@{record.entry_term} are durable"
        case "read":
            confirmed = f"later rounds answered by {' '.join((record.answered_by or ())[1:]) or 'no peer'}"
            state = f"commit {record.commit}, applied {record.applied}, last entry {record.last}"
            return f"serves a read that arrived in heartbeat round {record.asked_round} ({confirmed}; {state})"
    return None


def describe_changes(old: NodeState, new: NodeState) -> Iterator[str]:
    """Yield a phrase for each difference between two successive states of a node."""
    yield from _describe_election_changes(old, new)
    yield from _describe_log_changes(old, new)
    for name, before, after in (("match", old.match_index, new.match_index), ("next", old.next_index, new.next_index)):
        if changed := {peer: index for peer, index in after.items() if index != before.get(peer, 0)}:
            yield f"{name} index of {describe_indexes(changed)}"
    if new.commit != old.commit:
        yield f"commit {old.commit} → {new.commit}"
    if new.applied != old.applied:
        applied = [entry for entry in new.entries if old.applied < entry.index <= new.applied]
        is_from_log = len(applied) == new.applied - old.applied
        yield f"applies {_describe_entries(applied)}" if is_from_log else f"applied {old.applied} → {new.applied}"
    if written := {key: value for key, value in new.registers.items() if value != old.registers.get(key)}:
        yield f"now {_describe_registers(written)}"
    if dropped := old.sessions.keys() - new.sessions.keys():
        yield f"forgets session {_join(map(str, sorted(dropped)))}"


def _describe_election_changes(old: NodeState, new: NodeState) -> Iterator[str]:
    if new.term != old.term:
        yield f"term {old.term} → {new.term}"
    if new.role != old.role:
        last = "" if new.role == "follower" else f" with last entry {_format_position(*old.last)}"
        yield f"becomes {new.role.replace('_', '-')}{last}"
    if new.vote not in (None, new.member) and (new.vote != old.vote or new.term > old.term):
        yield f"votes for {new.vote} (own last entry {_format_position(*new.last)})"
    elif new.vote != old.vote and (new.vote or new.term == old.term):
        yield "votes for itself" if new.vote else f"clears its vote for {old.vote}"
    if new.votes and new.votes != old.votes:
        yield f"counts the votes of {' '.join(new.votes)}"
    if new.leader not in (None, old.leader, new.member):
        yield f"follows {new.leader}"


def _describe_log_changes(old: NodeState, new: NodeState) -> Iterator[str]:
    if new.snapshot is not None and new.snapshot is not old.snapshot:
        yield f"has a snapshot {describe_snapshot(new.snapshot)}"
    if new.base != old.base:
        kept = _format_entries(new.entries)
        yield f"log now begins after {_format_position(*new.base)}, with entries {kept}"
    if new.entries != old.entries:
        before = set(old.entries)
        after = set(new.entries)
        first = new.last[0] - len(new.entries)
        if removed := [entry for entry in old.entries if entry not in after and entry.index > first]:
            yield f"removes {_format_entries(removed)}"
        if added := [entry for entry in new.entries if entry not in before]:
            previous = [entry for entry in new.entries if entry.index == added[0].index - 1 and new.role != "leader"]
            yield f"appends {_describe_entries(added)}" + (f" after {_format_entries(previous)}" if previous else "")
    if new.configuration != old.configuration:
        yield f"uses {describe_configuration(new.configuration)}"
