"""The environments, which provide the machines on which nodes run, and their registry.

`base` defines the interface. `sim` has the simulators, and `real` has what `local`, `docker` and `ssh` share.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from splitbrain.harness.registry import Registry

if TYPE_CHECKING:
    from splitbrain.harness.environments.base import Environment

ENVIRONMENTS: Registry[type[Environment]] = Registry(
    {
        "attach": "splitbrain.harness.environments.docker.attach:AttachEnvironment",
        "docker": "splitbrain.harness.environments.docker.environment:DockerEnvironment",
        "local": "splitbrain.harness.environments.local.environment:LocalEnvironment",
        "sim": "splitbrain.harness.environments.sim.raft.environment:SimEnvironment",
        "ssh": "splitbrain.harness.environments.ssh.environment:SshEnvironment",
        "vm": "splitbrain.harness.vm.environment:GuestEnvironment",
    }
)
AUTO = "auto"
"""Selects the most realistic environment that this machine supports."""
