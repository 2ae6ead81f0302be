"""The packet filters of a node: one dedicated iptables chain for each kind of fault.

A chain is named PREFIX-KIND, where the prefix is unique to the run and the node. The machine's other rules are never
touched. With `--noflush`, naming a chain in the input of iptables-restore empties it, and the whole input is one
transaction, so no packet sees a partially installed fault.

A chain may have an IPv6 counterpart, which is installed after it and removed before it, and so never exists alone.

`rules` decides which packets are filtered.
"""

from __future__ import annotations

import subprocess
import time
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property

from ..deadline import scale_to_load, wait_for_output
from .rules import discovery_rules, probe_match

_IPV4 = "iptables"
_IPV6 = "ip6tables"
_FILTER = "filter"
NAT = "nat"
_HOOKS = ("INPUT", "OUTPUT")
_CATCHING_TARGETS = {"DROP", "NFQUEUE"}
_COPYING_TARGETS = {"TEE"}
_MAX_WAIT_S = 1.0
_DEADLINE_S = 10.0
_LOCK_WAIT_S = 5.0


class FilterError(Exception):
    """An error of iptables, with its own message on one line."""


@dataclass(slots=True)
class FilterCounts:
    """The packet counters of the active chains, by kind.

    `caught` packets were dropped or queued, and `copied` packets were duplicated.

    Probes are counted separately. `observed` packets have matched a rule that only counts. Both observed and `dropped`
    packets are counted by kind, and then by the first address in their rule.
    """

    caught: dict[str, int] = field(default_factory=dict)
    copied: dict[str, int] = field(default_factory=dict)
    probes: int = 0
    observed: defaultdict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    dropped: defaultdict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))


class Filters:
    """The chains that begin with `prefix`. Packets to and from `control_port`, if not 0, pass all of them."""

    def __init__(self, prefix: str, control_port: int = 0, probe_port: int = 0) -> None:
        self._prefix = prefix
        self._control_port = control_port
        self._probe_match = f" {probe_match(probe_port)} "

    def chain(self, kind: str) -> str:
        """Return the name of the chain of that kind."""
        return f"{self._prefix}-{kind}"

    @cached_property
    def has_ipv6(self) -> bool:
        """Return whether ip6tables works here, by trying rules on a scratch chain."""
        return self.supports_rules(discovery_rules(self.chain("try")), _IPV6)

    def install(
        self,
        kind: str,
        rules: Sequence[str],
        at_ns: int | None = None,
        ipv6: Sequence[str] = (),
        is_outgoing: bool = False,
    ) -> None:
        """Replace the rules of the chain (lines such as `-A CHAIN ... -j DROP`), and jump to it at the start of INPUT.

        `at_ns` is the Unix time at which to commit, so that several nodes can commit simultaneously. If it has passed,
        or is more than a second ahead because clocks differ, commit immediately. The `ipv6` rules are installed right
        afterwards. Without them, the IPv6 chain is removed. With `is_outgoing`, OUTPUT jumps to the IPv4 chain too.
        """
        chain = self.chain(kind)
        self._install(_IPV4, chain, rules, at_ns, _HOOKS if is_outgoing else _HOOKS[:1])
        if ipv6:
            self._install(_IPV6, chain, [*discovery_rules(chain), *ipv6])
        elif self.has_ipv6:
            _remove_chain(_IPV6, chain)

    def _install(
        self,
        program: str,
        chain: str,
        rules: Sequence[str],
        at_ns: int | None = None,
        hooks: Sequence[str] = _HOOKS[:1],
    ) -> None:
        """Use `program` to replace the chain's rules at `at_ns`, exempt the control port, and link it from `hooks`."""
        jump = [] if _has_chain(program, chain) else [f"-I {hook} 1 -j {chain}" for hook in hooks]
        control = [f"-A {chain} -p tcp --{end}port {self._control_port} -j RETURN" for end in ("d", "s")]
        exemptions = control if self._control_port else []
        _commit_rules(program, [f":{chain} - [0:0]", *exemptions, *rules, *jump], at_ns)

    def remove(self, kind: str) -> bool:
        """Remove the chain, and return whether it existed."""
        if self.has_ipv6:
            _remove_chain(_IPV6, self.chain(kind))
        return _remove_chain(_IPV4, self.chain(kind))

    def caught(self) -> dict[str, int]:
        """Return the number of packets that each active chain has dropped or queued, by kind."""
        return self.counts().caught

    def counts(self) -> FilterCounts:
        """Return the kernel's packet counters for the active chains."""
        counts = FilterCounts()
        saved = _dump_rules(_IPV4)
        if f"\n:{self._prefix}-" in saved and self.has_ipv6:
            saved += _dump_rules(_IPV6)
        for line in saved.splitlines():
            if line.startswith(f":{self._prefix}-"):
                kind = line[len(self._prefix) + 2 :].split()[0]
                counts.caught.setdefault(kind, 0)
                counts.copied.setdefault(kind, 0)
            elif f" -A {self._prefix}-" in line:  # [packets:bytes] -A CHAIN ...
                counter, _, chain, *words = line.split()
                kind = chain[len(self._prefix) + 1 :]
                packets = int(counter[1:].split(":")[0])
                if self._probe_match in line:
                    counts.probes += packets if _CATCHING_TARGETS & set(words) else 0
                    continue
                counts.caught[kind] += packets if _CATCHING_TARGETS & set(words) else 0
                counts.copied[kind] += packets if _COPYING_TARGETS & set(words) else 0
                if packets and words[0] in ("-s", "-d"):
                    address = words[1].partition("/")[0]
                    if "DROP" in words:
                        counts.dropped[kind][address] += packets
                    elif "-j" not in words:
                        counts.observed[kind][address] += packets
        return counts

    def redirect(self, kind: str, rules: Sequence[str]) -> None:
        """Replace the rules of a chain in the table `nat`, and jump to it from OUTPUT. No rules remove the chain."""
        chain = self.chain(kind)
        exists = f"\n:{chain} " in _dump_rules(_IPV4, NAT)
        removal = [f"-D OUTPUT -j {chain}", f"-F {chain}", f"-X {chain}"] if exists else []
        creation = [f":{chain} - [0:0]", *rules, f"-I OUTPUT 1 -j {chain}"] if rules else []
        for lines in filter(None, (removal, creation)):
            _commit_rules(_IPV4, lines, table=NAT)

    def supports_rules(self, rules: Sequence[str], program: str = _IPV4, table: str = _FILTER) -> bool:
        """Return whether the kernel accepts these rules for the scratch chain "try", through which no packet passes."""
        chain = self.chain("try")
        try:
            _commit_rules(program, [f":{chain} - [0:0]", *rules], table=table)
        except FilterError:
            return False
        _commit_rules(program, [f"-F {chain}", f"-X {chain}"], table=table)
        return True


def _dump_rules(program: str, table: str = _FILTER) -> str:
    """Return the table with its packet counters, as printed by `<program>-save`."""
    return _run_command([f"{program}-save", "-c", "-t", table])


def _has_chain(program: str, chain: str) -> bool:
    return f"\n:{chain} " in _dump_rules(program)


def _remove_chain(program: str, chain: str) -> bool:
    """Unlink the chain and delete it. Return whether it existed."""
    saved = _dump_rules(program)
    existed = f"\n:{chain} " in saved
    if existed:
        jumps = [f"-D {hook} -j {chain}" for hook in _HOOKS if f"-A {hook} -j {chain}\n" in saved]
        _commit_rules(program, [*jumps, f"-F {chain}", f"-X {chain}"])
    return existed


def _commit_rules(program: str, lines: Sequence[str], at_ns: int | None = None, table: str = _FILTER) -> None:
    """Commit the lines with iptables-restore, which is started early so that it only has to read them at `at_ns`."""
    command = [f"{program}-restore", "--wait", f"{scale_to_load(_LOCK_WAIT_S):.0f}", "--noflush"]
    _run_command(command, "\n".join([f"*{table}", *lines, "COMMIT", ""]), at_ns)


def _run_command(command: list[str], script: str = "", at_ns: int | None = None) -> str:
    """Run the command, feed it `script` at the Unix time `at_ns`, and return its output. Raises `FilterError`."""
    pipe = subprocess.PIPE
    try:
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
    except OSError as error:
        raise FilterError(f"cannot run {command[0]}: {error.strerror}") from error
    with process:
        try:
            if at_ns is not None:
                wait_s = (at_ns - time.time_ns()) / 1e9
                time.sleep(wait_s if 0 < wait_s < _MAX_WAIT_S else 0)
            assert process.stdin is not None
            with suppress(BrokenPipeError):  # its exit status says why it has not read the script
                process.stdin.write(script)  # far less than a pipe holds, so this does not block
            # It shows no progress while another agent, which may be starved, holds the lock of the tables.
            output, errors = wait_for_output(process, scale_to_load(_DEADLINE_S))
        except subprocess.TimeoutExpired as error:
            process.kill()
            raise FilterError(f"{command[0]} did not finish within {_DEADLINE_S:.0f} s") from error
    if process.returncode != 0:
        raise FilterError(f"{command[0]}: {_format_error(errors)}")
    return output


def _format_error(errors: str) -> str:
    """Return the error message of a program, without its hint where to find help."""
    return " ".join(line.strip() for line in errors.splitlines() if not line.startswith("Try ")) or "no error message"
