"""Cores that have just been elected."""

from splitbrain.raft_impl.types import PreVoteReply, VoteReply


def kinds(sent):
    return [type(message).__name__ for _, message in sent]


def lead(make_core, terms=(), term=1, size=3):
    """A bench whose core has just become leader of `term`, and what it sent on that occasion."""
    bench = make_core(terms=terms, term=term - 1, size=size)
    bench.time_out()
    voters = [f"n{number}" for number in range(2, size // 2 + 2)]
    for voter in voters:
        bench.step(voter, PreVoteReply(term, True))
    for voter in voters:
        out = bench.step(voter, VoteReply(term, True))
    assert bench.core.role == "leader"
    return bench, out
