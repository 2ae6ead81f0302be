"""Guess the section `x-splitbrain` without starting the project. `observe` completes it from a running project."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from splitbrain.harness.compose.guess.draft import Draft
from splitbrain.harness.compose.guess.exposed import find_exposed
from splitbrain.harness.compose.guess.ports import PortChoice, choose_port, list_declared, sort_ports
from splitbrain.harness.compose.guess.roles import guess_nodes, list_init_containers
from splitbrain.harness.compose.model.jobs import find_last_step, guess_jobs, has_job_word, is_idle
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.project import SECTION, Project


def suggest_section(project: Project, client: Sequence[str]) -> str:
    """Return the section as YAML. Comments say what is a guess. A section that names its nodes only gains a client."""
    written = project.model.get(SECTION)
    if isinstance(written, Mapping) and "nodes" in written:
        draft = Draft()
        if "client" not in written:
            draft.add("client", client)
        return draft.format(project)

    services = project.all_services
    nodes = guess_nodes(services, active=project.services)
    init_containers = list_init_containers(services)
    helpers = [name for name in services if name not in nodes and name not in init_containers]

    draft = Draft()
    purpose = "the services that get faults"
    draft.add("nodes", nodes, _mark_guess(purpose, helpers) if helpers else purpose)
    if port := _guess_port(project, nodes):
        draft.add("port", port.value, _mark_guess("where a node serves clients, inside its container", port.others))
    if helpers:
        possible = [name for name in guess_jobs(_select_started(project, nodes), nodes) if name in helpers]
        # A listed job that never finishes stops every run, whereas `try` adds one that is missing.
        jobs = [name for name in possible if _is_clearly_job(name, services[name])]
        others = [name for name in possible if name not in jobs]
        draft.add("jobs", jobs, _mark_guess("the helpers that must finish first", others))
    draft.add("client", client)
    draft.add_note("max_value_bytes: 10000  # to test with strings of up to this size, instead of small integers")
    return draft.format()


def _mark_guess(purpose: str, others: Sequence[object]) -> str:
    comment = f"{purpose}; a guess"
    if others:
        comment += f"; other candidates: {', '.join(map(str, others))}"
    return comment


def _select_started(project: Project, nodes: Sequence[str]) -> Mapping[str, Model]:
    """Return the services that a run would start with these nodes."""
    services = project.all_services
    profiles = {profile for node in nodes for profile in services[node].get("profiles", ())}
    return {
        name: service
        for name, service in services.items()
        if name in project.services or profiles.intersection(service["profiles"])
    }


def _is_clearly_job(name: str, service: Model) -> bool:
    """Return whether a helper has a job's word in its name or its command, as `redis-cli --cluster create` does."""
    last_step = find_last_step(service)
    if is_idle(last_step):
        return False
    # A server may begin with `dumb-init`, or have a flag such as `--init-file=/a`.
    words = [word for word in last_step.split() if re.fullmatch(r"(--)?[a-z]+|\S+\.(sh|py)", word)]
    return any(map(has_job_word, [name, *words]))


def _guess_port(project: Project, nodes: Sequence[str]) -> PortChoice | None:
    ports = {node: list_declared(project.all_services[node]) for node in nodes}
    if not any(ports.values()):  # an image knows only its default, which the file may have changed
        ports = find_exposed(project.all_services, nodes)
    return choose_port({node: sort_ports(own, declared=own) for node, own in ports.items()})
