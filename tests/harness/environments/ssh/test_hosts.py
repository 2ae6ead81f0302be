"""Parsing `--hosts` and ~/.ssh/config. These tests make no connections."""

from __future__ import annotations

import getpass
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from splitbrain.harness.environments.ssh.hosts import SshHost, parse_ssh_hosts
from splitbrain.harness.environments.ssh.login import SshAccess, resolve_endpoint, resolve_node_address
from splitbrain.harness.errors import UsageError

words = st.text("abcdefghijklmnopqrstuvwxyz0123456789", min_size=1, max_size=8)
ports = st.none() | st.integers(1, 65535)
addresses = st.none() | st.ip_addresses(v=4).map(str)
names = st.lists(words, min_size=1, max_size=5, unique=True)


@st.composite
def hosts(draw: st.DrawFn) -> tuple[SshHost, ...]:
    """Return machines with distinct names."""
    return tuple(
        SshHost(name, f"{name}.example", draw(st.none() | words), draw(ports), draw(addresses)) for name in draw(names)
    )


def written(host: SshHost) -> str:
    user = f"{host.user}@" if host.user else ""
    port = f":{host.port}" if host.port else ""
    address = f"/{host.address}" if host.address else ""
    return f"{host.node}={user}{host.host}{port}{address}"


def distinct(named: tuple[SshHost, ...]) -> bool:
    return len({host.address or host.host for host in named}) == len(named)


@pytest.mark.slow
@given(hosts().filter(distinct))
def test_hosts_are_parsed_as_they_were_written(named: tuple[SshHost, ...]) -> None:
    assert parse_ssh_hosts(",".join(map(written, named))) == named


@pytest.mark.slow
@given(hosts().filter(distinct), st.lists(st.sampled_from(["", "   ", "# n9=nobody@nowhere", "\t# x"]), max_size=5))
def test_a_file_is_parsed_like_a_list(
    tmp_path_factory: pytest.TempPathFactory, named: tuple[SshHost, ...], noise: list[str]
) -> None:
    file = tmp_path_factory.mktemp("hosts") / "hosts"
    file.write_text("\n".join([*noise, *(f"  {written(host)}  # {host.node}" for host in named), *noise]))
    assert parse_ssh_hosts(str(file)) == named


@pytest.mark.integration
@given(st.text(max_size=30))
def test_invalid_hosts_are_a_usage_error_of_one_line(text: str) -> None:
    try:
        read = parse_ssh_hosts(f"n1={text}")
    except UsageError as error:
        said = str(error)
    else:
        assert read[0].node == "n1"
        return
    assert len(said.splitlines()) == 1
    assert "use, for example, n1=admin@10.0.0.1:22" in said


def test_an_ipv6_address_is_in_brackets() -> None:
    assert parse_ssh_hosts("n1=[fe80::1]:2222/10.0.0.1") == (SshHost("n1", "fe80::1", None, 2222, "10.0.0.1"),)


@pytest.mark.parametrize(
    ("option", "mistakes"),
    [
        ("n1=a,n1=b", ["duplicate name n1"]),
        ("n1=a,n2=a", ["duplicate address a"]),
        ("n1=u@a:22,n2=v@a:23", ["duplicate address a"]),
        ("n1=a/10.0.0.1,n2=b/10.0.0.1", ["duplicate address 10.0.0.1"]),
        ("n 1=a", ["'n 1' is not a valid node name"]),
        ("n1=a:00000199999", ["n1: 00000199999 is not a port"]),
        ("n1=a:0,n2=b:70000", ["n1: 0 is not a port", "n2: 70000 is not a port"]),
        ("n1=a/host.example", ["n1: 'host.example' is not an IPv4 address"]),
        ("n1=a b,n2", ["n1: 'a b' is not USER@HOST:PORT", "'n2' has no node name"]),
        (",=,", ["'' is not a valid node name"]),
    ],
)
def test_all_mistakes_are_reported_at_once(option: str, mistakes: list[str]) -> None:
    with pytest.raises(UsageError) as raised:
        parse_ssh_hosts(option)
    assert [mistake for mistake in mistakes if mistake not in str(raised.value)] == []
    assert "for example" in str(raised.value)


def test_mistakes_in_a_file_are_reported_with_their_lines(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text("# machines\nn1=a\nn2=\n")
    with pytest.raises(UsageError, match=r"^--hosts: line 3: n2: '' is not USER@HOST:PORT; use, for example, "):
        parse_ssh_hosts(str(tmp_path / "hosts"))


def test_a_missing_or_empty_file_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(
        UsageError, match=r"^--hosts nowhere: No such file or directory; use a file, or a list such as "
    ):
        parse_ssh_hosts("nowhere")
    (tmp_path / "hosts").write_text("# nobody\n")
    with pytest.raises(UsageError, match="no hosts given"):
        parse_ssh_hosts(str(tmp_path / "hosts"))


@pytest.mark.parametrize("option", ["", "  "])
def test_an_empty_option_is_not_taken_for_a_file(option: str) -> None:
    with pytest.raises(UsageError, match=r"^--hosts: no hosts given; use, for example, n1=admin@10\.0\.0\.1:22$"):
        parse_ssh_hosts(option)


# -- ~/.ssh/config


def test_the_ssh_configuration_fills_in_what_is_missing(own_home: Path) -> None:
    (own_home / ".ssh" / "config").write_text(
        "Host first\n  HostName 192.0.2.7\n  Port 2200\n  User alice\n  IdentityFile ~/.ssh/id\n"
    )
    (own_home / ".ssh" / "id").touch()
    found = resolve_endpoint(SshHost("n1", "first"), SshAccess())
    assert (str(found), found.identities) == ("alice@192.0.2.7:2200", (str(own_home / ".ssh" / "id"),))


def test_the_ssh_configuration_may_include_other_files(own_home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (own_home / ".ssh" / "config").write_text(f"Include {own_home}/*.conf\nHost *\n  User bob\n")
    (own_home / "lab.conf").write_text("Host first\n  HostName 192.0.2.7\n  Port 2200\n")
    (own_home / "lab.conf").chmod(0o600)
    assert str(resolve_endpoint(SshHost("n1", "first"), SshAccess())) == "bob@192.0.2.7:2200"
    monkeypatch.setenv("PATH", str(own_home))
    with pytest.raises(UsageError, match=r"has an Include.*install the package openssh-client"):
        resolve_endpoint(SshHost("n1", "first"), SshAccess())


def test_options_take_precedence_over_the_ssh_configuration(own_home: Path, tmp_path: Path) -> None:
    (own_home / ".ssh" / "config").write_text("Host first\n  Port 2200\n  User alice\n  IdentityFile ~/.ssh/id\n")
    (tmp_path / "mine").touch()
    found = resolve_endpoint(SshHost("n1", "first", "bob", 22), SshAccess(identity=tmp_path / "mine"))
    assert (str(found), found.identities) == ("bob@first:22", (str(tmp_path / "mine"),))


def test_without_a_configuration_the_user_is_the_current_one(own_home: Path) -> None:
    assert str(resolve_endpoint(SshHost("n1", "first"), SshAccess())) == f"{getpass.getuser()}@first:22"


def test_a_nodes_address_is_the_given_one_or_that_of_its_host(own_home: Path) -> None:
    named, unnamed, v6 = (
        SshHost("n1", "127.0.0.1", address="10.0.0.1"),
        SshHost("n2", "127.0.0.2"),
        SshHost("n3", "::1"),
    )
    assert resolve_node_address(named, resolve_endpoint(named, SshAccess())) == "10.0.0.1"
    assert resolve_node_address(unnamed, resolve_endpoint(unnamed, SshAccess())) == "127.0.0.2"
    with pytest.raises(UsageError, match=r"^n3: no IPv4 address for ::1: after a slash, "):
        resolve_node_address(v6, resolve_endpoint(v6, SshAccess()))


def test_missing_key_files_are_reported_before_connecting(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"^--identity .*/none: no such file"):
        SshAccess(identity=tmp_path / "none")
    with pytest.raises(UsageError, match=r"^--known-hosts .*/none: no such file"):
        SshAccess(known_hosts=tmp_path / "none")
