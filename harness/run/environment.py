"""Choose and create the environment of a run. The default is the most realistic environment that works here.

Environments are imported on first use, so that a short simulation does not pay for importing all environments.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from splitbrain.harness.cleanup import undo_log
from splitbrain.harness.definition.layers import (
    CRASH_POINTS,
    needs_disk_layer,
    needs_link_layer,
    required_of_disk_layer,
    select_layers,
)
from splitbrain.harness.definition.test import Test
from splitbrain.harness.environments import AUTO, ENVIRONMENTS
from splitbrain.harness.environments.base import Capability, Environment
from splitbrain.harness.environments.sim.programs import support
from splitbrain.harness.environments.sim.raft.environment import SimEnvironment
from splitbrain.harness.errors import UsageError, needs_linux
from splitbrain.harness.nemesis.option import NemesisSpec
from splitbrain.harness.run.faults import require_engine_support, select_run_faults
from splitbrain.harness.run.wrapper import unwrap
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System, has_built_in_nodes, is_simulated_program
from splitbrain.harness.systems.helpers import find_helpers
from splitbrain.harness.systems.support import declares

if TYPE_CHECKING:
    from splitbrain.harness.environments.ssh.login import SshAccess

_AUTO_CANDIDATES = ("docker", "local", "sim")
"""The candidates for `--env auto`, most realistic first. Environments on existing machines must be named explicitly."""
_DATA_CAPABILITIES = (Capability.DATA, Capability.MEMBERSHIP)


def require_known(name: str) -> None:
    """Raise `UsageError` if no environment has that name."""
    if name != AUTO and name not in ENVIRONMENTS:
        raise UsageError(f"--env {name}: must be one of {', '.join([AUTO, *ENVIRONMENTS])}")


def why_unavailable(environment: type[Environment]) -> str | None:
    """Return in one line why this machine cannot run the environment, or None if it can. Has no side effects."""
    reason = environment.why_unavailable()
    if reason is None and not environment.is_simulated:
        reason = undo_log.why_unavailable()  # changes to real nodes are recorded before they are made
    return reason


def choose(name: str) -> tuple[str, str]:
    """Return the name of the environment and the reason for choosing it. Raises `UsageError` if it is unavailable."""
    require_known(name)
    if name != SimEnvironment.name and (reason := needs_linux()):  # the others cannot even be imported
        if name == AUTO:
            return SimEnvironment.name, f"every other environment {reason}"
        raise UsageError(f"--env {name}: {reason}")
    if name != AUTO:
        reason = why_unavailable(ENVIRONMENTS[name])
        if reason is not None:
            raise UsageError(f"--env {name}: {reason}")
        return name, "as requested"
    rejections: list[str] = []
    for environment in map(ENVIRONMENTS.__getitem__, _AUTO_CANDIDATES):
        reason = why_unavailable(environment)
        if reason is None:
            return environment.name, "; ".join(rejections) or "the most realistic environment"
        rejections.append(f"no {environment.name}: {reason}")
    raise AssertionError("the simulator needs nothing")


def choose_layers(test: Test, system: System, wants_disk_layer: bool = False) -> frozenset[str]:
    """Return the layers that the nodes are to run under."""
    layers = frozenset(select_layers(test, system)) | ({"link"} if needs_link_layer(test) else frozenset())
    return layers | {"disk"} if needs_disk_layer(test) or wants_disk_layer else layers


def needs_data(test: Test, layers: frozenset[str]) -> bool:
    """Return whether a fault may change the nodes' data."""
    return "disk" in layers or bool(test.explore) or any(map(test.needs, _DATA_CAPABILITIES))


def create_environment(
    test: Test, system: System, directory: Path, say: Callable[[str], None], is_compose_smoke_test: bool = False
) -> Environment:
    """Return a new environment for one run of the test. Raises `UsageError` if the system cannot run there.

    The smoke test of a Compose project accepts an incomplete section. It gets the disk layer, without which it cannot
    see into containers.
    """
    # Without disk faults, a separate small disk would only risk running full.
    layers = choose_layers(test, system, wants_disk_layer=is_compose_smoke_test)
    disk_megabytes = None if Capability.DISK in system.lacks or "disk" in layers else test.disk_megabytes
    _require_environment(test)
    if not is_compose_smoke_test:
        _require_complete_section(test)
    if test.environment == "docker":
        from splitbrain.harness.compose.running.environment import ComposeEnvironment, Purpose
        from splitbrain.harness.environments.docker.environment import DockerEnvironment
        from splitbrain.harness.environments.docker.system_image import PodEnvironment

        create: Callable[..., Environment] = PodEnvironment if system.image else DockerEnvironment
        if test.fixed_nodes:
            purpose = Purpose(needs_data(test, layers), is_compose_smoke_test, partial(_require_faults, test, system))
            create = partial(ComposeEnvironment, purpose=purpose)
        return create(
            test.nodes,
            say,
            system,
            base_image=test.base_image,
            subnet=test.subnet,
            clock=test.clock,
            disk_megabytes=disk_megabytes,
            layers=layers,
        )
    if test.environment == "attach":
        from splitbrain.harness.environments.docker.attach import AttachEnvironment
        from splitbrain.harness.environments.docker.hosts import parse_container_hosts

        return AttachEnvironment(parse_container_hosts(test.hosts or ""), say, system, layers)
    if unwrap(test.environment) == "local":
        local: Callable[..., Environment] = ENVIRONMENTS[test.environment]
        return local(test.nodes, say, system, directory, disk_megabytes, test.clock, layers)
    if test.environment == "ssh":
        from splitbrain.harness.environments.ssh.environment import SshEnvironment
        from splitbrain.harness.environments.ssh.hosts import parse_ssh_hosts

        return SshEnvironment(parse_ssh_hosts(test.hosts or ""), say, system, ssh_access(test), test.clock, layers)
    if has_built_in_nodes(system):
        return SimEnvironment(test.nodes, say, system, test.seed, directory, not test.needs(Capability.DISK))
    _require_simulated_programs(test.system)
    from splitbrain.harness.environments.sim.programs.environment import ProgramEnvironment

    has_disk_faults = test.needs(Capability.DISK) and ("disk" in layers or Capability.DISK not in system.lacks)
    keywords = {"mutant": test.mutant, "clock_base": "monotonic", "tuning": dict(test.settings())}
    return ProgramEnvironment(test.nodes, say, system, test.system, keywords, test.seed, has_disk_faults)


def _require_faults(
    test: Test, system: System, capabilities: frozenset[Capability], obstacles: Mapping[str, str]
) -> None:
    """Raise the `UsageError` that the run would raise once its cluster has formed."""
    select_run_faults(test, system, test.environment, capabilities, obstacles)
    request = required_of_disk_layer(test)
    if Capability.DISK in obstacles and (request or (needs_disk_layer(test) and test.names_profile)):
        raise UsageError(f"{request or CRASH_POINTS} are not possible: {obstacles[Capability.DISK]}")


def require_possible(test: Test, is_compose_smoke_test: bool = False) -> None:
    """Raise `UsageError` if the test cannot run in its environment, or if an SSH file is missing."""
    _require_environment(test)
    if not is_compose_smoke_test:
        _require_complete_section(test)
    if is_simulated_program(test.system_class, test.environment):
        _require_simulated_programs(test.system)
    if test.environment == "ssh":
        ssh_access(test)
    require_engine_support(test)


def _require_environment(test: Test) -> None:
    """Raise `UsageError` if the test's Compose file, helpers or client process are impossible in its environment."""
    if test.fixed_nodes and test.environment != "docker":
        reason = why_unavailable(ENVIRONMENTS["docker"]) or f"use --env docker instead of {test.environment}"
        raise UsageError(f"{test.system}: a Compose project needs Docker: {reason}")
    if find_helpers(test.system_class) and test.environment not in ("local", "docker"):
        raise UsageError(
            f"--env {test.environment}: it cannot run the helpers of {test.system}; choose local or docker"
        )
    if test.environment == "sim" and test.client_command is not None:
        raise UsageError("--env sim: a client process needs real nodes; choose docker, local, ssh or attach")


def _require_complete_section(test: Test) -> None:
    """Raise `UsageError` if a Compose file lacks a key that a run needs, and `splitbrain try` does not."""
    if test.fixed_nodes and not declares(test.system_class, "port"):
        raise UsageError(f"{test.system}: x-splitbrain has no `port`; `splitbrain try` prints the complete section")
    if test.fixed_nodes and test.client_command is None and not declares(test.system_class, "client"):
        raise UsageError(f"{test.system}: there is no client; add `client` to x-splitbrain, or give --client COMMAND")


def _require_simulated_programs(system: str) -> None:
    """Raise `UsageError` unless the simulator may be able to run the commands of the system with that name."""
    if system in SYSTEMS:
        raise UsageError(f"--env sim: {system} is not written in Python; choose docker, local or ssh")
    if reason := support.why_unavailable():
        raise UsageError(f"--env sim: {reason}")


def ssh_access(test: Test) -> SshAccess:
    """Return how to log in to the test's machines. Raises `UsageError` for a file that is missing."""
    from splitbrain.harness.environments.ssh.login import SshAccess

    return SshAccess.from_names(test.identity, test.known_hosts, test.accept_unknown_hosts)


def find_simulator_limits(test: Test) -> tuple[frozenset[Capability], Mapping[str, str]]:
    """Return the capabilities and the obstacles of a simulated test's environment. Raises `UsageError`."""
    system = test.new_system()
    environment = create_environment(test, system, Path(), lambda notice: None)
    return environment.capabilities, environment.run(environment.find_obstacles)


def list_simulated_kinds(test: Test, names: Iterable[str]) -> set[tuple[str, str]]:
    """Return the (fault, kind) pairs of the named faults that a simulated test can inject. Raises `UsageError`.

    A fault that has no kinds gets an empty one.
    """
    system = test.system_class
    limits = find_simulator_limits(test)
    kinds = set[tuple[str, str]]()
    for name in names:
        alone = replace(test, nemesis=(NemesisSpec(name, {}, interval_s=1.0),), optional_faults=())
        with suppress(UsageError):  # none of its kinds is possible
            (fault,), _ = select_run_faults(alone, system, test.environment, *limits)
            kinds |= {(name, kind) for kind in fault.kinds}
    return kinds
