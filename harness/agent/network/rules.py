"""iptables rules that drop packets or send them to a packet queue, as lines for iptables-restore. Pure text.

The caller creates the chain, and jumps to it from INPUT of the filter table. Only `client_rules` affect the
harness: all other rules drop or queue only packets from or to the given addresses.

The path of a packet through the rules of one queue:

    INPUT ── chain ── NFQUEUE ── (held) ── verdict NF_REPEAT, marked RELEASED ── INPUT ── chain returns ── other rules
                                           or marked TWICE: ── INPUT ── chain: TEE, returns ── other rules
                                                                                └─ copy ── INPUT ── chain returns ── ...

Released packets pass the whole of INPUT again. So the machine's other rules still apply (a plain accept would skip
them), several queues work one after another, and a cut made while packets are held drops them. A chain that must see
each packet only once, such as random loss, therefore belongs after the chains of queues.

A verdict cannot send a packet twice. The copy is made by TEE (xt_TEE, in the kernel since 2.6.35), which needs
NET_ADMIN but no raw socket. Its gateway is the node itself, so the copy arrives again, through `lo` and untracked.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

_QUEUES_IN_MARK = 8
_FIRST_BIT = 16
_DISCOVERY_TYPES = (*range(130, 138), 143)
"""The types of ICMPv6 by which kernels find neighbours, routers and multicast listeners."""

PROXY_ADDRESS = "127.0.0.12"
"""Where the proxy of the link layer listens. An address of its own tells its socket from the node's sockets."""
DIRECT_MARK = 0x400
PROXIED_MARK = 0x800
"""The bits of the firewall mark that send a connection to a helper directly, or through the proxy."""


class QueueMarks(NamedTuple):
    """The bits of the firewall mark by which one queue marks its packets."""

    released: int
    twice: int


def queue_marks(number: int) -> QueueMarks:
    """Return the bits of queue `number`. Queues that share packets must have different numbers modulo 8."""
    released = 1 << (_FIRST_BIT + 2 * (number % _QUEUES_IN_MARK))
    return QueueMarks(released, released << 1)


def drop_rules(chain: str, sources: Sequence[str], probe_port: int) -> list[str]:
    """Return rules that drop all packets from `sources`. Probes are weak evidence, so a separate rule counts them."""
    source_match = f"-A {chain} -s {','.join(sources)}"
    return [f"{source_match} {probe_match(probe_port)} -j DROP", f"{source_match} -j DROP"] if sources else []


def helper_rules(chain: str, sources: Sequence[str], destinations: Sequence[str]) -> list[str]:
    """Return rules that drop all packets from `sources` and to `destinations`. OUTPUT must jump to the chain too."""
    matches = [*(f"-s {source}" for source in sources), *(f"-d {destination}" for destination in destinations)]
    return [*contact_rules(chain, destinations), *(f"-A {chain} {match} -j DROP" for match in matches)]


def contact_rules(chain: str, destinations: Sequence[str]) -> list[str]:
    """Return rules that only count the attempts to connect to each of `destinations`. A reply is no such attempt."""
    openings = ("-p tcp --syn", "-p udp -m conntrack --ctstate NEW")
    return [f"-A {chain} -d {destination} {opening}" for destination in destinations for opening in openings]


def proxy_rules(chain: str, helpers: Sequence[str], queue_number: int, port: int) -> list[str]:
    """Return rules for OUTPUT of the table `nat`, by which the link layer chooses the way of each connection."""
    return [
        f"-A {chain} -m mark --mark {DIRECT_MARK:#x}/{DIRECT_MARK:#x} -j RETURN",
        f"-A {chain} -p tcp -m mark --mark {PROXIED_MARK:#x}/{PROXIED_MARK:#x} -j DNAT --to {PROXY_ADDRESS}:{port}",
        f"-A {chain} -d {','.join(helpers)} -p tcp --syn -j NFQUEUE --queue-num {queue_number} --queue-bypass",
    ]


def counting_rules(chain: str, sources: Sequence[str], probe_port: int) -> list[str]:
    """Return rules that drop nothing, but count the packets from each of `sources`, excluding probes."""
    return [f"-A {chain} {probe_match(probe_port)} -j RETURN", *(f"-A {chain} -s {source}" for source in sources)]


def discovery_rules(chain: str) -> list[str]:
    """Return IPv6 rules that exempt neighbour discovery, like ARP in IPv4. Dropping it is no evidence of a fault."""
    return [f"-A {chain} -p ipv6-icmp --icmpv6-type {kind} -j RETURN" for kind in _DISCOVERY_TYPES]


def probe_match(port: int) -> str:
    """Return the iptables match for the probes with which agents test connectivity."""
    return f"-p udp -m udp --dport {port}"


def client_rules(
    chain: str, peers: Sequence[str], destination: str, port: int, drops: bool = True, helpers: Sequence[str] = ()
) -> list[str]:
    """Return rules that drop, or only count, the packets to the service's port that do not come from `peers`.

    Each of the `helpers` gets a rule of its own, so that its packets can be told from those of clients.
    """
    target = " -j DROP" if drops else ""
    rule = f"-d {destination} -p tcp --dport {port}{target}"
    of_helpers = [f"-A {chain} -s {helper} {rule}" for helper in helpers]
    return [f"-A {chain} -s {','.join(peers)} -j RETURN", *of_helpers, f"-A {chain} {rule}"]


def queue_rules(
    chain: str, sources: Sequence[str], destination: str, number: int, duplicates: bool = True
) -> list[str]:
    """Return the rules that send packets from `sources` to `destination` through queue `number`.

    If no process owns the queue, they pass. Without `duplicates` no packet is sent twice, and xt_TEE is not needed.
    """
    if not sources:
        return []
    destination_match = f"-A {chain} -d {destination}"
    release_rules = (
        _build_copy_rules(destination_match, destination, queue_marks(number))
        if duplicates
        else [_build_return_rule(destination_match, queue_marks(number))]
    )
    queue = f"-A {chain} -s {','.join(sources)} -d {destination} -j NFQUEUE --queue-num {number} --queue-bypass"
    return [*release_rules, queue]


def _build_return_rule(destination_match: str, bits: QueueMarks) -> str:
    """Return the rule that lets released packets pass, recognised by either mark."""
    return f"{destination_match} -m mark ! --mark 0x0/{bits.released | bits.twice:#x} -j RETURN"


def _build_copy_rules(destination_match: str, destination: str, bits: QueueMarks) -> list[str]:
    """Return the rules that let released packets pass, and copy those that are to be sent twice."""
    released, twice = (f"{destination_match} -m mark --mark {bit:#x}/{bit:#x}" for bit in bits)
    return [
        f"{released} -j RETURN",
        # The copy inherits the mark, by which it must be recognised as released when it comes in.
        f"{twice} -j MARK --set-xmark {bits.released:#x}/{bits.released:#x}",
        f"{twice} -j TEE --gateway {destination}",
        f"{twice} -j RETURN",
    ]


def loss_rules(chain: str, sources: Sequence[str], destination: str, loss: float) -> list[str]:
    """Return the rule that drops that fraction of the packets from `sources` to `destination`, without a queue."""
    if not sources:
        return []
    match = f"-s {','.join(sources)} -d {destination} -m statistic --mode random --probability {loss:.9f}"
    return [f"-A {chain} {match} -j DROP"]
