"""The environment of a run: by name, or the most realistic one that this machine can run.

Imports an environment only when it is used, so that a short simulation does not wait for the others.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from splitbrain.harness import undo_log
from splitbrain.harness.environments import AUTO, ENVIRONMENTS
from splitbrain.harness.environments.base import Capability, Environment
from splitbrain.harness.environments.sim.environment import SimEnvironment
from splitbrain.harness.errors import UsageError, needs_linux
from splitbrain.harness.systems import SYSTEMS
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.raft import Raft
from splitbrain.harness.test import Test

if TYPE_CHECKING:
    from splitbrain.harness.environments.ssh.authentication import SshAccess

_AUTOMATIC = ("docker", "local", "sim")
"""What `auto` may take, the most realistic first; machines of the user's must be named."""


def require_known(name: str) -> None:
    """Raise `UsageError` if no environment has that name."""
    if name != AUTO and name not in ENVIRONMENTS:
        raise UsageError(f"--env {name}: must be one of {', '.join([AUTO, *ENVIRONMENTS])}")


def unavailable(environment: type[Environment]) -> str | None:
    """Return why this machine cannot run that environment, in one line; None if it can. Quick, and changes nothing."""
    reason = environment.unavailable()
    if reason is None and environment is not SimEnvironment:
        reason = undo_log.unavailable()  # changes to real nodes are recorded before they are made
    return reason


def choose(name: str) -> tuple[str, str]:
    """Return the environment to use and why. Raises `UsageError` if this machine cannot run the one named."""
    require_known(name)
    if name != SimEnvironment.name and (reason := needs_linux()):  # the others cannot even be imported
        if name == AUTO:
            return SimEnvironment.name, f"every other environment {reason}"
        raise UsageError(f"--env {name}: {reason}")
    if name != AUTO:
        reason = unavailable(ENVIRONMENTS[name])
        if reason is not None:
            raise UsageError(f"--env {name}: {reason}")
        return name, "as requested"
    passed_over: list[str] = []
    for environment in map(ENVIRONMENTS.__getitem__, _AUTOMATIC):
        reason = unavailable(environment)
        if reason is None:
            return environment.name, "; ".join(passed_over) or "the most realistic one"
        passed_over.append(f"no {environment.name}: {reason}")
    raise AssertionError("the simulator needs nothing")


def make(test: Test, system: System, directory: Path, say: Callable[[str], None]) -> Environment:
    """Return a new environment for one run of the test. Raises `UsageError` if the system cannot run there."""
    # A disk of its own would only be too small for a system that cannot have it filled.
    disk_megabytes = None if Capability.DISK in system.lacks else test.disk_megabytes
    if test.environment == "docker":
        from splitbrain.harness.environments.docker.environment import DockerEnvironment
        from splitbrain.harness.environments.docker.pods import PodEnvironment

        return (PodEnvironment if system.image else DockerEnvironment)(
            test.nodes,
            say,
            system,
            base_image=test.base_image,
            subnet=test.subnet,
            clock=test.clock,
            disk_megabytes=disk_megabytes,
        )
    if test.environment == "attach":
        from splitbrain.harness.environments.docker.attach import AttachEnvironment
        from splitbrain.harness.environments.docker.hosts import container_hosts

        return AttachEnvironment(container_hosts(test.hosts or ""), say, system)
    if test.environment == "local":
        from splitbrain.harness.environments.local import LocalEnvironment

        return LocalEnvironment(test.nodes, say, system, directory, disk_megabytes, test.clock)
    if test.environment == "ssh":
        from splitbrain.harness.environments.ssh.environment import SshEnvironment
        from splitbrain.harness.environments.ssh.hosts import ssh_hosts

        return SshEnvironment(ssh_hosts(test.hosts or ""), say, system, ssh_access(test), test.clock)
    if not isinstance(system, Raft):
        raise _not_simulated(system)
    return SimEnvironment(test.nodes, say, system, test.seed, directory, not test.needs(Capability.DISK))


def require_possible(test: Test) -> None:
    """Raise `UsageError` if the system cannot run in that environment, or if a file is missing that a login needs."""
    system = SYSTEMS.find(test.system)
    if test.environment == SimEnvironment.name and not issubclass(system, Raft):
        raise _not_simulated(system)
    if test.environment == "ssh":
        ssh_access(test)


def _not_simulated(system: System | type[System]) -> UsageError:
    return UsageError(f"--env sim: {system.name} has no simulated node; choose docker, local or ssh")


def ssh_access(test: Test) -> SshAccess:
    """Return how to log in to the test's machines. Raises `UsageError` for a file that is missing."""
    from splitbrain.harness.environments.ssh.authentication import SshAccess

    return SshAccess.of(test.identity, test.known_hosts, test.accept_unknown_hosts)
