"""`splitbrain doctor`: what this machine supports, what is missing, what it is needed for, and how to install it.

Every check is quick, changes nothing, and has a deadline. Whether an environment can be used is decided by the
environment itself.
"""

from __future__ import annotations

import asyncio
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from importlib.metadata import PackageNotFoundError, version
from typing import TYPE_CHECKING, Annotated

from splitbrain.checkers.distribution import advise_installation
from splitbrain.checkers.kernels.loader import advise_compilation, explain_uncompiled
from splitbrain.harness.agent import layers
from splitbrain.harness.agent.deadline import run_patiently
from splitbrain.harness.agent.libfaketime import find_library
from splitbrain.harness.commands.console.output import Terminal
from splitbrain.harness.commands.console.parameters import Flag
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.docker import engine
from splitbrain.harness.environments.docker.cgroups import find_cgroup_obstacles
from splitbrain.harness.environments.docker.engine import DockerEngine
from splitbrain.harness.environments.docker.node_image import NAME as NODE_IMAGE
from splitbrain.harness.environments.docker.resources import FUSE_DEVICE, NO_FUSE, run_labels
from splitbrain.harness.environments.local.users import open_user_namespace
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.errors import EnvironmentFailure
from splitbrain.harness.nodes.capabilities import Capability
from splitbrain.harness.nodes.libraries import find_mismatch
from splitbrain.harness.run.environment import choose, why_unavailable
from splitbrain.harness.vm import machine, tools

if TYPE_CHECKING:
    from docker import DockerClient

_TIMEOUT_S = 10.0
_PIPED_WIDTH = 120
_MIN_FREE_DISK_BYTES = 2 << 30
_PROGRAM_SIMULATOR = "program simulator"


class Missing(Exception):  # noqa: N818 - a finding, not an error
    """An error for a requirement that is not met.

    The message says what was found instead; `remedy` overrides the default advice.
    """

    def __init__(self, found: str, remedy: str = "") -> None:
        super().__init__(found)
        self.remedy = remedy


@dataclass(frozen=True, slots=True)
class Requirement:
    """Something that a machine may have. `probe` returns what was found, or raises `Missing`."""

    name: str
    needed_for: str
    remedy: str
    probe: Callable[[], str]


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The result of a check."""

    name: str
    present: bool
    found: str
    needed_for: str
    remedy: str


def doctor_command(
    as_json: Annotated[bool, Flag("--json", help="Print only the findings, as one JSON object.")] = False,
) -> None:
    """Show what this machine supports, what is missing, and which features need the missing parts.

        splitbrain doctor

    Always exits with 0, because any machine can simulate the built-in Raft.
    """
    findings = [_diagnose(check) for check in CHECKS]
    reasons = {name: why_unavailable(environment) for name, environment in ENVIRONMENTS.items()}
    no_layers = {name: reason for name in ENVIRONMENTS if (reason := ENVIRONMENTS[name].why_no_layers(None))}
    if as_json:
        Terminal(as_json).document({"environments": reasons, "checks": findings, "no_layers": no_layers})
        return
    terminal = Terminal()
    programs = next(finding for finding in findings if finding.name == _PROGRAM_SIMULATOR)
    obstacles = {**reasons, "sim, for Python programs": None if programs.present else programs.found}
    terminal.lines(f"{name}: yes" for name, reason in obstacles.items() if not reason)
    terminal.lines([f"splitbrain run --env auto uses {choose('auto')[0]}", ""])
    rows = [
        ("yes" if finding.present else "no", finding.name, finding.found, finding.needed_for)
        for finding in sorted(findings, key=lambda finding: not finding.present)
    ]
    titles = ("", "what", "found", "needed for")
    terminal.table(titles, rows, colours={"yes": "green", "no": "yellow"}, piped_width=_PIPED_WIDTH)
    terminal.lines(["", *(f"{name}: no: {reason}" for name, reason in obstacles.items() if reason)])
    terminal.lines(f"--nemesis disk or clock with --env {name}: {reason}" for name, reason in no_layers.items())
    terminal.lines(f"to install {finding.name}: {finding.remedy}" for finding in findings if not finding.present)


def _diagnose(check: Requirement) -> Diagnosis:
    """Run the requirement's probe, and return what it found, or why it failed and the remedy."""
    try:
        return Diagnosis(check.name, True, check.probe(), check.needed_for, "")
    except (Missing, EnvironmentFailure, OSError, subprocess.TimeoutExpired) as reason:
        remedy = getattr(reason, "remedy", "") or check.remedy
        return Diagnosis(check.name, False, str(reason), check.needed_for, remedy)


# -- probes


def _probe_python() -> str:
    return platform.python_version()


def _probe_package(name: str) -> str:
    if mismatch := find_mismatch(name):
        raise Missing(*mismatch)
    try:
        return version(name)
    except PackageNotFoundError as error:
        raise Missing("not installed") from error


def _probe_kernels() -> str:
    if explanation := explain_uncompiled():
        raise Missing(*explanation)
    return "loaded"


def _probe_program(name: str, *arguments: str) -> str:
    """Return the path of the program or, given arguments, the first line that it prints. Raises `Missing`."""
    path = shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")
    if path is None:
        raise Missing("not installed")
    return _read_first_output_line(path, *arguments) if arguments else path


def _read_first_output_line(*command: str) -> str:
    """Return the first line that the command prints. Raises `Missing` if it fails."""
    result = run_patiently(command, _TIMEOUT_S, text=True)
    lines = (result.stdout.strip() or result.stderr.strip()).splitlines() or [""]
    if result.returncode != 0:
        raise Missing(lines[-1] or f"exit status {result.returncode}")
    return str(lines[0])


def _probe_user_namespaces() -> str:
    """Return `allowed` if this user can create user, network and PID namespaces. Raises `Missing` otherwise."""
    _probe_program("unshare", "--user", "--map-root-user", "--net", "--pid", "--fork", "--mount-proc", "true")
    return "allowed" if os.geteuid() else "allowed (checked as root)"


def _probe_other_users() -> str:
    """Return which user ids the programs of local nodes can switch to. Raises `Missing` if there is only one."""
    with open_user_namespace() as namespace:
        if namespace.ids is None:
            raise Missing("a single id")
        return namespace.ids


_PRIVATE_NETWORK_FLAGS = ("--user", "--map-root-user", "--net")

LOSS_RULE = ("-s", "192.0.2.1", "-m", "statistic", "--mode", "random", "--probability", "0.5", "-j", "DROP")
QUEUE_RULE = ("-s", "192.0.2.1", "-j", "NFQUEUE", "--queue-num", "1", "--queue-bypass")
COPY_RULE = ("-s", "192.0.2.1", "-j", "TEE", "--gateway", "127.0.0.1")
REDIRECTION_RULE = ("-t", "nat", "-d", "192.0.2.1", "-j", "DNAT", "--to", "127.0.0.1")


def _probe_iptables_rule(rule: tuple[str, ...], chain: str = "INPUT") -> str:
    """Check in a temporary namespace that the kernel supports the rule."""
    iptables = _probe_program("iptables")
    lock = "XTABLES_LOCKFILE=/dev/null"
    _probe_program("unshare", *_PRIVATE_NETWORK_FLAGS, "env", lock, iptables, "-w", "-A", chain, *rule)
    return "supported by the kernel"


def _probe_faketime() -> str:
    """Return the path of libfaketime. Raises `Missing` if it is not installed."""
    path = find_library()
    if not path:
        raise Missing("not installed")
    return str(path)


def _probe_debootstrap() -> str:
    """Return the path of debootstrap. Raises `Missing` if it is not installed, or if this user is not root."""
    path = _probe_program("debootstrap")
    if os.geteuid() != 0:
        raise Missing(f"{path}, but it needs root")
    return path


def _probe_layer(layer: str) -> str:
    """Try the layer in namespaces like those of a local node. Raises `Missing` with the reason that a run gives."""
    script = f"from {layers.__name__} import find_obstacles; exit(find_obstacles([{layer!r}]).get({layer!r}))"
    namespaces = ("--user", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc")
    _probe_program("unshare", *namespaces, sys.executable, "-P", "-c", script)
    return "works"


_SECCOMP_SCRIPT = f"""
import struct
from {support.__package__}.virtual_kernel.confinement import install_filter
install_filter(struct.pack("HBBI", 0x06, 0, 0, 0x7FFF0000))  # one instruction, which allows every call
"""


def _probe_program_simulator() -> str:
    """Check the platform, Python and greenlet, and that a process may have a seccomp listener. Raises `Missing`."""
    if reason := support.why_unavailable():
        raise Missing(reason, "" if support.why_unsupported() else "pip install greenlet")
    try:
        _read_first_output_line(sys.executable, "-P", "-c", _SECCOMP_SCRIPT)
    except Missing as error:
        remedy = "allow the system call seccomp in this container or sandbox, or use --env local"
        raise Missing(f"a seccomp listener is not permitted: {error}", remedy) from error
    return "works"


def _probe_qemu() -> str:
    if not tools.find_program(tools.QEMU):
        raise Missing("not installed")
    if not machine.is_deterministic():
        raise Missing(f"{tools.read_qemu_version()}, which is not deterministic", machine.KNOWN_VERSIONS)
    return f"{tools.read_qemu_version()}, deterministic"


def _probe_guest_kernel() -> str:
    if (kernel := tools.find_kernel()) is None or not tools.is_usable(kernel):
        raise Missing(f"{kernel}, which cannot be used" if kernel else "none yet")
    return kernel.name


def _probe_free_disk() -> str:
    """Return the free space in /var/tmp as text. Raises `Missing` if it is too small."""
    free = shutil.disk_usage("/var/tmp").free
    if free < _MIN_FREE_DISK_BYTES:
        raise Missing(f"{free / 1e9:.1f} GB")
    return f"{free / 1e9:.1f} GB"


@cache
def _require_engine() -> DockerEngine:
    """Return the Docker engine. Raises `Missing` if it does not respond, or if the Docker SDK is not installed."""
    try:
        engine.require_usable()
    except ImportError as error:
        raise Missing("unknown without the Docker SDK", "install the Docker SDK first") from error
    except engine.NoAnswer as error:
        raise Missing("none answers") from error
    except engine.EngineUnusable as error:
        raise Missing(error.problem, error.remedy) from error
    return DockerEngine()


def _query_engine(description: str, work: Callable[[DockerClient], str]) -> str:
    """Call `work` with a Docker client, under a timeout, and return its result."""
    return asyncio.run(_require_engine().call(description, work, _TIMEOUT_S))


def _probe_engine() -> str:
    def ask(client: DockerClient) -> str:
        reply = client.version()
        return f"engine {reply['Version']}, API {reply['ApiVersion']}"

    return _query_engine("ask for its version", ask)


def _probe_cgroups() -> str:
    def ask(client: DockerClient) -> str:
        info = client.info()
        driver = f"driver {info.get('CgroupDriver')}"
        if reason := find_cgroup_obstacles(info, has_whole_containers=False).get(Capability.CPU_QUOTA):
            raise Missing(f"{driver}, without CPU quotas", reason)
        return driver

    return _query_engine("ask for its features", ask)


def _find_node_image(client: DockerClient) -> str:
    """Return the name of the node image. Raises `Missing` if it has not been built."""
    for image in client.images.list(name=NODE_IMAGE):
        return str(image.tags[0])
    raise Missing("not built yet")


def _run_in_container(command: list[str], capabilities: Sequence[str] = (), devices: Sequence[str] = ()) -> None:
    """Run the command in a container of the node image, with only these capabilities and devices, or raise."""

    def ask(client: DockerClient) -> str:
        labels = run_labels(f"splitbrain-doctor-{os.getpid()}")
        image = _find_node_image(client)
        container = client.containers.create(
            image,
            command,
            cap_drop=["ALL"],
            cap_add=[*capabilities],
            devices=[*devices],
            network_mode="none",
            labels=labels,
        )
        try:
            container.start()
            status = container.wait()["StatusCode"]
            return (container.logs().decode(errors="replace").strip() or f"exit status {status}") if status else ""
        finally:
            container.remove(force=True)

    if output := _query_engine(f"run {command[0]} in a container", ask):
        raise Missing(output.splitlines()[-1])


def _probe_net_admin() -> str:
    _run_in_container(["iptables", "-w", "-S"], capabilities=["NET_ADMIN"])
    return "iptables works in a container"


def _probe_fuse_in_containers() -> str:
    try:
        _run_in_container(["true"], devices=[FUSE_DEVICE])
    except EnvironmentFailure as failure:
        raise Missing(NO_FUSE if FUSE_DEVICE in str(failure) else str(failure)) from failure
    return FUSE_DEVICE


def _prefer_download(remedy: str) -> str:
    return f"the first run downloads it; or {remedy}" if tools.can_download() else remedy


CHECKS = (
    Requirement("Python", "everything", "install Python 3.11 or newer", _probe_python),
    Requirement(
        _PROGRAM_SIMULATOR,
        "--env sim for Python programs",
        "use a machine and a Python that it supports, or use --env local",
        _probe_program_simulator,
    ),
    Requirement("Docker SDK", "--env docker", "pip install docker", partial(_probe_package, "docker")),
    Requirement(
        "Docker Engine", "--env docker", f"start an engine, or {advise_installation('docker.io')}", _probe_engine
    ),
    Requirement(
        "node image", "--env docker", "the first run builds it", lambda: _query_engine("list images", _find_node_image)
    ),
    Requirement(
        "NET_ADMIN in containers", "partitions with --env docker", "checked once the image exists", _probe_net_admin
    ),
    Requirement(
        "cgroups of containers",
        "--nemesis slow:quota, and pause for an image, with --env docker",
        "checked once an engine answers",
        _probe_cgroups,
    ),
    Requirement("user namespaces", "--env local", "allow them to this user, or run as root", _probe_user_namespaces),
    Requirement(
        "other users",
        "programs that switch user with --env local",
        f"{advise_installation('uidmap')}, and add this user to /etc/subuid and /etc/subgid",
        _probe_other_users,
    ),
    Requirement(
        "iptables",
        "partitions with --env local",
        advise_installation("iptables"),
        partial(_probe_program, "iptables", "--version"),
    ),
    Requirement(
        "debootstrap", "a base image where no registry answers", advise_installation("debootstrap"), _probe_debootstrap
    ),
    Requirement(
        "libfaketime", "--clock libfaketime with --env local", advise_installation("libfaketime"), _probe_faketime
    ),
    Requirement(
        "packet loss", "--nemesis packets:loss", "a kernel with xt_statistic", partial(_probe_iptables_rule, LOSS_RULE)
    ),
    Requirement(
        "packet queue",
        "--nemesis packets:delay, reorder, rate; link",
        "a kernel with xt_NFQUEUE",
        partial(_probe_iptables_rule, QUEUE_RULE),
    ),
    Requirement(
        "packet copies", "--nemesis packets:duplicate", "a kernel with xt_TEE", partial(_probe_iptables_rule, COPY_RULE)
    ),
    Requirement(
        "redirection",
        "--nemesis link",
        "a kernel with NAT",
        partial(_probe_iptables_rule, REDIRECTION_RULE, "OUTPUT"),
    ),
    Requirement(
        "FUSE",
        "--nemesis disk for any program with --env local",
        f"a kernel with FUSE and seccomp, and access to {FUSE_DEVICE}",
        partial(_probe_layer, layers.DISK),
    ),
    Requirement(
        "FUSE in containers",
        "--nemesis disk for any program with --env docker",
        "a kernel with FUSE; checked once the image exists",
        _probe_fuse_in_containers,
    ),
    Requirement(
        "clock layer",
        "--nemesis clock for any program with --env local",
        "an x86-64 machine that allows seccomp and ptrace, or use --clock libfaketime",
        partial(_probe_layer, layers.CLOCK),
    ),
    Requirement(
        "ssh",
        "the agent and configuration for --env ssh",
        advise_installation("openssh-client"),
        partial(_probe_program, "ssh", "-V"),
    ),
    Requirement("QEMU", "--env vm", _prefer_download(advise_installation(*tools.PACKAGES.values())), _probe_qemu),
    Requirement("guest kernel", "--env vm", _prefer_download(tools.KERNEL_HINT), _probe_guest_kernel),
    Requirement("free disk", "images and run directories, 2 GB", "free some space in /var", _probe_free_disk),
    Requirement("kazoo", "--system zookeeper", "pip install kazoo", partial(_probe_package, "kazoo")),
    Requirement("nats-py", "--system nats", "pip install nats-py", partial(_probe_package, "nats-py")),
    Requirement("compiled kernels", "fast checking of histories", advise_compilation(), _probe_kernels),
)
