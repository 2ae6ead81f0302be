"""Packet filters of a node: one iptables chain of our own for each kind of fault.

A chain is named PREFIX-KIND, where the prefix is unique to the run and the node. Nothing else is ever touched, so other
rules of the machine stay as they are. With `--noflush`, naming a chain in the input of iptables-restore empties it, and
the whole input is one transaction: no packet meets half of a fault.

A chain may have a twin for IPv6, which is installed after it and removed before it, and so never exists alone.

Not responsible for which packets are filtered (`rules`).
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property

from .iptables_rules import discovery_rules, probes

_IPV4, _IPV6 = "iptables", "ip6tables"
_CATCHING = {"DROP", "NFQUEUE"}
_COPYING = {"TEE"}
_LONGEST_WAIT_S = 1.0
_DEADLINE_S = 10.0


class FilterError(Exception):
    """iptables failed; the message is its own, on one line."""


@dataclass(slots=True)
class FilterCounts:
    """For each chain in force, by kind: the packets that its rules dropped or queued, and those that they copied.

    Probes are counted apart. `senders` are the addresses from which `counting_rules` have seen a packet.
    """

    caught: dict[str, int] = field(default_factory=dict)
    copied: dict[str, int] = field(default_factory=dict)
    probes: int = 0
    senders: list[str] = field(default_factory=list)


class Filters:
    """The chains that begin with `prefix`. Packets to and from `control_port`, if not 0, pass all of them."""

    def __init__(self, prefix: str, control_port: int = 0, probe_port: int = 0) -> None:
        self._prefix = prefix
        self._control_port = control_port
        self._probes = f" {probes(probe_port)} "

    def chain(self, kind: str) -> str:
        """Return the name of the chain of that kind."""
        return f"{self._prefix}-{kind}"

    @cached_property
    def has_ipv6(self) -> bool:
        return self.accepts(discovery_rules(self.chain("try")), _IPV6)

    def install(self, kind: str, rules: Sequence[str], at_ns: int | None = None, ipv6: Sequence[str] = ()) -> None:
        """Replace the rules of the chain (lines such as `-A CHAIN ... -j DROP`), and let INPUT begin with it.

        `at_ns`: when, in nanoseconds since 1970, so that several nodes do it at the same moment. If that has passed, or
        is more than a second ahead because clocks differ, it means now. The rules for `ipv6` follow at once.
        """
        chain = self.chain(kind)
        self._install(_IPV4, chain, rules, at_ns)
        if ipv6:
            self._install(_IPV6, chain, [*discovery_rules(chain), *ipv6])
        elif self.has_ipv6:
            _remove(_IPV6, chain)

    def _install(self, program: str, chain: str, rules: Sequence[str], at_ns: int | None = None) -> None:
        jump = [] if _exists(program, chain) else [f"-I INPUT 1 -j {chain}"]
        control = [f"-A {chain} -p tcp --{end}port {self._control_port} -j RETURN" for end in ("d", "s")]
        first = control if self._control_port else []
        _restore(program, [f":{chain} - [0:0]", *first, *rules, *jump], at_ns)

    def remove(self, kind: str) -> bool:
        """Remove the chain, and return whether it existed."""
        if self.has_ipv6:
            _remove(_IPV6, self.chain(kind))
        return _remove(_IPV4, self.chain(kind))

    def caught(self) -> dict[str, int]:
        """Return the number of packets that each chain in force has dropped or queued, by kind."""
        return self.counts().caught

    def counts(self) -> FilterCounts:
        """Return the kernel's packet counts for the chains in force."""
        counts, saved = FilterCounts(), _saved(_IPV4)
        if f"\n:{self._prefix}-" in saved and self.has_ipv6:
            saved += _saved(_IPV6)
        for line in saved.splitlines():
            if line.startswith(f":{self._prefix}-"):
                kind = line[len(self._prefix) + 2 :].split()[0]
                counts.caught.setdefault(kind, 0)
                counts.copied.setdefault(kind, 0)
            elif f" -A {self._prefix}-" in line:  # [packets:bytes] -A CHAIN ...
                counter, _, chain, *words = line.split()
                kind, packets = chain[len(self._prefix) + 1 :], int(counter[1:].split(":")[0])
                if self._probes in line:
                    counts.probes += packets if _CATCHING & set(words) else 0
                    continue
                counts.caught[kind] += packets if _CATCHING & set(words) else 0
                counts.copied[kind] += packets if _COPYING & set(words) else 0
                if packets and words[:-1] == ["-s"]:
                    counts.senders.append(words[-1].partition("/")[0])
        return counts

    def accepts(self, rules: Sequence[str], program: str = _IPV4) -> bool:
        """Return whether the kernel supports these rules of the chain "try", through which no packet ever passes."""
        chain = self.chain("try")
        try:
            _restore(program, [f":{chain} - [0:0]", *rules])
        except FilterError:
            return False
        _restore(program, [f"-F {chain}", f"-X {chain}"])
        return True


def _saved(program: str) -> str:
    return _run([f"{program}-save", "-c", "-t", "filter"])


def _exists(program: str, chain: str) -> bool:
    return f"\n:{chain} " in _saved(program)


def _remove(program: str, chain: str) -> bool:
    if existed := _exists(program, chain):
        _restore(program, [f"-D INPUT -j {chain}", f"-F {chain}", f"-X {chain}"])
    return existed


def _restore(program: str, lines: Sequence[str], at_ns: int | None = None) -> None:
    """Commit the lines with iptables-restore, which is started early so that it only has to read them at `at_ns`."""
    _run([f"{program}-restore", "--wait", "5", "--noflush"], "\n".join(["*filter", *lines, "COMMIT", ""]), at_ns)


def _run(command: list[str], script: str = "", at_ns: int | None = None) -> str:
    pipe = subprocess.PIPE
    try:
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
    except OSError as error:
        raise FilterError(f"cannot run {command[0]}: {error.strerror}") from error
    with process:
        try:
            if at_ns is not None:
                wait_s = (at_ns - time.time_ns()) / 1e9
                time.sleep(wait_s if 0 < wait_s < _LONGEST_WAIT_S else 0)
            output, errors = process.communicate(script, timeout=_DEADLINE_S)
        except subprocess.TimeoutExpired as error:
            process.kill()
            raise FilterError(f"{command[0]} did not finish within {_DEADLINE_S:.0f} s") from error
    if process.returncode != 0:
        raise FilterError(f"{command[0]}: {_on_one_line(errors)}")
    return output


def _on_one_line(errors: str) -> str:
    """Return the error message of a program, without its hint where to find help."""
    return " ".join(line.strip() for line in errors.splitlines() if not line.startswith("Try ")) or "no error message"
