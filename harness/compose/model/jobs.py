"""Guess from a Compose file which helpers are jobs, for which clients must wait.

`running.lasting` looks at the helpers once they run.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Mapping

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.startup import find_restart_policy, needs_node

_JOB_WORDS = r"init|initiali[sz]er?|setup|job|migrat(e|ions?)|create|configure"
"""A helper whose name has such a word, as `kv-init` does, is meant to finish."""
_SHELL_PREFIX = r"^(\S*/)?(ba|da|a)?sh +-\w*c +(exec +)?"
"""What precedes a script, such as `/bin/sh -ec `."""
_SLEEP = r"sleep (inf(inity)?|\d{4,}s?|\d+[hd])"
"""A sleep that is too long to be a step of a job, such as `sleep 3600` or `sleep 1d`."""
_ENDLESS_LOOP = r"(?s)while +(true|:|sleep [\d.]+\w?)\s*[;\s]\s*do\s(?!.*\b(break|exit|exec)\b).*"
"""A loop without a way out, such as `while true; do date; sleep 1; done`."""


def guess_jobs(services: Mapping[str, Model], nodes: Collection[str], clients: Collection[str] = ()) -> list[str]:
    """Return the helpers that seem to prepare the cluster, and then to finish."""
    helpers = [name for name in services if name not in nodes and name not in clients]
    return [name for name in helpers if _seems_job(name, services, nodes)]


def _seems_job(name: str, services: Mapping[str, Model], nodes: Collection[str]) -> bool:
    service = services[name]
    if service.get("ports") or service.get("expose") or never_finishes(service):
        return False
    # Such a job may poll the nodes, retry with `restart: on-failure`, or report its progress in a health check.
    if has_job_word(name):
        return True
    return needs_node(name, services, nodes) and not _has_health_check(service) and not find_restart_policy(service)


def has_job_word(text: str) -> bool:
    return any(re.fullmatch(_JOB_WORDS, word) for word in re.findall("[a-z]+", text.lower()))


def _has_health_check(service: Model) -> bool:
    check = service.get("healthcheck")
    return bool(check and not check.get("disable") and check.get("test") != ["NONE"])


def never_finishes(service: Model) -> bool:
    """Return whether the service's restart policy or its command keeps it running."""
    policy = find_restart_policy(service)
    if policy and not policy.startswith("on-failure"):
        return True
    command = join_command(service)
    return is_idle(command) or is_endless_loop(command)


def join_command(service: Model) -> str:
    """Return the entry point and the command that the file gives the service."""
    entrypoint = service.get("entrypoint") or ()
    command = service.get("command") or ()
    return " ".join([*entrypoint, *command])


def find_last_step(service: Model) -> str:
    """Return the service's command or, of `sh -c "configure && exec kv serve"`, just `kv serve`."""
    steps = re.split(r"[;&\n]", _find_script(join_command(service)).rstrip(";"))
    return steps[-1].strip().removeprefix("exec ")


def is_idle(command: str) -> bool:
    """Return whether a command does nothing but keep its container running."""
    program, _, arguments = _find_script(command).partition(" ")
    plain = f"{posixpath.basename(program)} {arguments}"
    return re.fullmatch(rf"{_SLEEP}|tail -[fF] \S+", plain) is not None


def is_endless_loop(command: str) -> bool:
    return re.fullmatch(_ENDLESS_LOOP, _find_script(command)) is not None


def _find_script(command: str) -> str:
    return re.sub(_SHELL_PREFIX, "", command).strip()
