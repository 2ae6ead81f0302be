"""The cells of the matrix: each defect in each setting. The settings come from the registries.

A setting packs values of several axes, such as a fault and a workload, so the cells cover pairs and not the product.
Every cell is arranged so that its defect must strike. `can_strike` has the pairs for which that is impossible.
"""

from __future__ import annotations

from dataclasses import dataclass, fields
from enum import Enum
from itertools import cycle

from splitbrain.harness.cluster.ledger import DATA_REPLACED, EXITS, RECOVERY
from splitbrain.harness.definition import profiles
from splitbrain.harness.environments import ENVIRONMENTS
from splitbrain.harness.environments.sim.programs.environment import ProgramEnvironment
from splitbrain.harness.nemesis import FAULTS, fault_type
from splitbrain.harness.nodes.capabilities import LAYER_CAPABILITIES
from splitbrain.harness.workloads import WORKLOADS
from support.defects.matrix_faults import VICTIM, Maintenance, Poison

NODES = ("n1", "n2", "n3")
COMPOSE = "compose"
"""In place of an environment: a Compose project with a helper that only scrapes metrics."""
PRELOADED = "preloaded"
JOB = "enable-replication"

# -- defects


class Trigger(Enum):
    """What a defect needs in order to show. The value is the fault that provides it in a plain run."""

    RESTART = f"kill on {VICTIM}"
    ISOLATION = f"partition on {VICTIM}"
    OUTAGE = "kill:all"
    POISON = f"{Poison.name} on {VICTIM}"
    ANY_FAULT = f"pause on {VICTIM}"


@dataclass(frozen=True)
class Defect:
    """A plain run shows it by the `verdict` of a `check`, or by a warning whose topic or subject is `warning`."""

    name: str
    trigger: Trigger | None = None
    check: str | None = None
    verdict: str = "invalid"
    warning: str | None = None


CORRECT = Defect("none")
BYPASS = Defect("bypass", Trigger.OUTAGE, "stats", "unknown")
"""The clients talk to another cluster."""
CRASH = Defect("crash", Trigger.POISON, EXITS)
"""A segmentation fault. `recovery` fails too, so the run's verdict alone would hide an excuse that never ends."""
LOST_UPDATE = Defect("lost-update", Trigger.POISON, "linearizable")
"""A node acknowledges updates, and drops them."""
DEAF = Defect("deaf", Trigger.RESTART, RECOVERY)
"""A restarted node opens its port, but serves no client."""
REFUSAL = Defect("refusal", Trigger.RESTART, RECOVERY)
"""A restarted node refuses one kind of operation."""
LATE_CRASH = Defect("late-crash", Trigger.RESTART, RECOVERY)
"""A restarted node answers, and exits a second later."""
ABORT = Defect("abort", Trigger.ISOLATION, EXITS)
"""A node fails an assertion when it is cut off from its peers."""
MUTE = Defect("mute", Trigger.ANY_FAULT, warning="silent")
"""A node never serves a client. It could be a follower, so this is only a warning."""
FAILED_JOB = Defect("failed-job", warning=JOB)
"""The job that configures a Compose project fails."""

DEFECTS = (BYPASS, CRASH, LOST_UPDATE, DEAF, REFUSAL, LATE_CRASH, ABORT, MUTE, FAILED_JOB)

# -- faults

CAPABILITIES = {
    f"{name}:{kind}".rstrip(":"): capability
    for name in [*FAULTS, Maintenance.name]
    for kind, capability in fault_type(name).capabilities().items()
}
"""The faults, such as `kill` and `disk:lose`, and what each needs."""

_RAFT_ONLY = ("events", "packets:replay", "membership:swap")
"""These need the traces, the simulated network or the joint consensus of the built-in Raft."""
_NOT_SIMULATED = ("disk:full", "disk:corrupt")

_PROVIDERS = {
    Trigger.RESTART: (
        *("kill", "restart", "shutdown", "upgrade", "membership", "wipe", "damage", Maintenance.name),
        *("disk:lose", "disk:torn", "disk:fail", "disk:fail-lose", "disk:full", "disk:corrupt"),
    ),
    Trigger.ISOLATION: ("partition",),
    Trigger.OUTAGE: ("kill", "shutdown", "pause"),
    Trigger.POISON: (),
    Trigger.ANY_FAULT: tuple(CAPABILITIES),
}
"""The faults that must make a defect strike by themselves. Any other is followed by the fault of the plain run."""


def find_type(fault):
    return fault_type(fault.partition(":")[0])


def list_layers(fault):
    return [layer for layer, capabilities in LAYER_CAPABILITIES.items() if CAPABILITIES[fault] in capabilities]


def _is_among(fault, names):
    return fault in names or find_type(fault).name in names


def is_provider(fault, trigger):
    return _is_among(fault, _PROVIDERS[trigger])


RAFT_FAULTS = [fault for fault in CAPABILITIES if _is_among(fault, _RAFT_ONLY)]
ADAPTER_FAULTS = [fault for fault in CAPABILITIES if fault not in RAFT_FAULTS]


def _find_cheapest_environment(fault):
    capability = CAPABILITIES[fault]
    if capability in ProgramEnvironment.capabilities and fault not in _NOT_SIMULATED:
        return "sim"
    return next(name for name in ("local", *ENVIRONMENTS) if capability in ENVIRONMENTS[name].capabilities)


# -- profiles


def needs_failover(profile):
    situation = profiles.Situation(NODES, has_leader=False, has_failover=False, faults=list(FAULTS), has_helpers=True)
    return profiles.find_obstacle(profile, situation) is not None


def _can_provide(profile, trigger):
    if trigger is Trigger.POISON or profile == profiles.MIX:
        return True
    if trigger is Trigger.ISOLATION:
        return any("partition" in faults for faults in profiles.list_needs(profile))
    if trigger is Trigger.OUTAGE:
        return profile == profiles.POWER  # the others spare a node, or start the nodes again at once
    if trigger is Trigger.RESTART and profile == profiles.REQUESTS:
        return False  # its first episodes only break connections
    return profile != profiles.LOAD


# -- settings and cells


@dataclass(frozen=True)
class Setting:
    """The defaults are the plain run. With an `engine`, the run is part of a campaign that has a gate."""

    fault: str | None = None
    profile: str | None = None
    clusters: str = "all"
    """Which clusters of a first start have the defect."""
    workload: str = "register"
    env: str = "sim"
    client: str = "python"
    engine: str | None = None
    keys: str = "few"

    def __str__(self):
        changed = [getattr(self, field.name) for field in fields(self) if getattr(self, field.name) != field.default]
        return "+".join(changed) or "plain"

    @property
    def needs_helper(self):
        return self.profile == profiles.REQUESTS or bool(self.fault and _is_among(self.fault, [profiles.LINK]))

    @property
    def has_scenario(self):
        """Profiles draw their own steps, and campaigns take none."""
        return not (self.profile or self.engine)


@dataclass(frozen=True)
class Cell:
    defect: Defect
    setting: Setting

    def __str__(self):
        return f"{self.defect.name}/{self.setting}"

    @property
    def is_poisoned_from_start(self):
        """The poison is a custom fault, which takes a scenario to aim it and an adapter to define it."""
        can_inject = self.setting.has_scenario and self.setting.env != COMPOSE
        return self.defect.trigger is Trigger.POISON and not can_inject

    @property
    def excuse(self):
        """The excuse with which the defect may pass, if there is one. It is named by its field `until`."""
        is_damaged = self.setting.fault and _is_among(self.setting.fault, ["damage"])
        if is_damaged and self.defect.check in (EXITS, RECOVERY):
            return DATA_REPLACED
        if self.defect is ABORT and self.setting.needs_helper:  # the partition also takes the helper away
            return "the partition is healed"
        return None


def can_strike(defect, setting):
    if defect is FAILED_JOB:
        return setting.env == COMPOSE
    if defect is MUTE and setting.clusters == "later":
        return False  # the node has served in the first cluster, so it would be deaf
    if defect.trigger and setting.profile:
        return _can_provide(setting.profile, defect.trigger)
    return True


def _list_fault_settings():
    workloads = cycle(WORKLOADS)
    for fault in ADAPTER_FAULTS:
        env = _find_cheapest_environment(fault)
        # Whether a workload sees a lost update can depend on timing, which only the simulator repeats.
        workload = next(workloads) if env == "sim" else Setting.workload
        yield Setting(fault=fault, workload=workload, env=env)


def _list_profile_settings():
    for profile in profiles.PROFILES:
        if profile == profiles.FIRST_START:
            yield Setting(profile=profile, clusters="first", env="local", engine="pool")
            yield Setting(profile=profile, clusters="later", env="local")
        elif profile in profiles.POINT_PROFILES or needs_failover(profile):
            # The simulator has no crash points, and its nodes cannot share a store.
            yield Setting(profile=profile, env="local")
        else:
            yield Setting(profile=profile)


def _list_settings():
    settings = [Setting(), *_list_fault_settings(), *_list_profile_settings()]
    settings.append(Setting(env=COMPOSE, client="process"))
    settings.append(Setting(engine="dask"))
    settings.append(Setting(keys=PRELOADED))
    settings.append(Setting(env=COMPOSE, client="process", keys=PRELOADED))
    with_faults = {setting.workload for setting in settings}
    settings += [Setting(workload=workload) for workload in WORKLOADS if workload not in with_faults]
    covered = {setting.env for setting in settings}
    return settings + [Setting(env=env) for env in ENVIRONMENTS if env not in covered]


def _list_cells():
    pairs = [(defect, setting) for setting in _list_settings() for defect in (CORRECT, *DEFECTS)]
    # No other campaign has Compose, and so none could show that this warning reaches the gate.
    pairs += [(defect, Setting(env=COMPOSE, client="process", engine="pool")) for defect in (CORRECT, FAILED_JOB)]
    return [Cell(*pair) for pair in pairs if can_strike(*pair)]


CELLS = _list_cells()
