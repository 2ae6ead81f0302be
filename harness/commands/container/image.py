"""The container's image: a base image, the programs that `local` nodes need, and this installation of splitbrain.

Its tag is a digest of everything that goes in, so it is built once, and again after any of that has changed.
"""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from splitbrain.harness.commands.container import packages
from splitbrain.harness.commands.container.client import ProgramFailure, docker, run_program
from splitbrain.harness.commands.container.launch import read_output
from splitbrain.harness.environments.docker.base_image import BASE_IMAGE_VARIABLE, BOOTSTRAPPED_IMAGE, PYTHON_IMAGE
from splitbrain.harness.environments.docker.node_image import Context, archive_context, context_digest
from splitbrain.harness.environments.docker.tags import TAG_LABEL
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.safety.escape import short

NAME = "splitbrain-container"
_SYSTEM_NAME = "splitbrain-container-system"
_TIMEOUT_S = 1800
_RETENTION = timedelta(days=1)
_BUILD_LOG_LINES = 15
_OLDEST_PYTHON = (3, 11)
_PACKAGE_PATTERN = r"[a-z0-9][a-z0-9+.:=~-]+"
_BASE_ADVICE = "--base-image must name a Debian or Ubuntu image whose python3, if it has any, is 3.11 or newer"
_DESCRIBE_PYTHON = """
import platform, sys, sysconfig
print("%d.%d" % sys.version_info[:2], sysconfig.get_config_var("SOABI"), platform.machine(), platform.libc_ver()[1])
"""

Say = Callable[[str], None]


def ensure_image(requested_base: str | None, debian_packages: Sequence[str], say: Say) -> str:
    """Return the tag of the image, after building it if the engine does not have it. Raises `UsageError`."""
    for name in debian_packages:
        if not re.fullmatch(_PACKAGE_PATTERN, name):
            raise UsageError(f"--package {short(name)}: must be the name of one Debian package, such as etcd-server")
    base, base_id = _ensure_base(requested_base or os.environ.get(BASE_IMAGE_VARIABLE), say)
    arguments = {"BASE_IMAGE": base, "PACKAGES": " ".join(sorted(set(debian_packages)))}
    recipe = {"Dockerfile": _read_build_file("Dockerfile")}
    system = f"{_SYSTEM_NAME}:{context_digest(recipe, base_id + arguments['PACKAGES'])}"

    libraries = packages.list_libraries()
    sources = {**recipe, "root/entry": _read_build_file("entry.sh"), **_place_in_site(packages.read_splitbrain())}
    tag = f"{NAME}:{context_digest(sources, ' '.join([system, *map(packages.format_requirement, libraries)]))}"
    if _find_id(tag):
        return tag

    say(f"building {tag} on {base}, which is needed only once")
    if not _find_id(system):
        _build(recipe, arguments, system, "system", say)
    fetched = packages.fetch_libraries(libraries, _describe_python(system, base), say)
    _build({**sources, **_place_in_site(fetched)}, arguments, tag, "splitbrain", say)
    with suppress(EnvironmentFailure):
        _remove_superseded(tag, say)
    return tag


def _ensure_base(requested: str | None, say: Say) -> tuple[str, str]:
    """Return the name and the id of the base image. A registry is asked only if the engine has no such image."""
    candidates = [requested] if requested else [PYTHON_IMAGE, BOOTSTRAPPED_IMAGE]
    for name in candidates:
        if image_id := _find_id(name):
            return name, image_id
    name = candidates[0]
    say(f"pulling {name}")
    try:
        run_program(["docker", "pull", "--quiet", "--", name], "pulling", _TIMEOUT_S, say)
    except EnvironmentFailure as failure:
        problem = f"the image {short(name)} does not exist and cannot be pulled ({failure})"
        raise UsageError(f"{problem}; name another with --base-image") from failure
    return name, _find_id(name) or name


def _find_id(name: str) -> str | None:
    try:
        return docker("image", "inspect", "--format", "{{.Id}}", "--", name)
    except ProgramFailure:
        return None


def _describe_python(image: str, base: str) -> packages.Interpreter:
    """Return the Python of the image. Raises `UsageError` if splitbrain cannot run on it."""
    words = read_output(["--entrypoint", "python3", image, "-c", _DESCRIBE_PYTHON]).split()
    is_complete = len(words) == len(packages.Interpreter._fields)  # musl does not tell its version
    if not is_complete or tuple(map(int, words[0].split("."))) < _OLDEST_PYTHON:
        raise UsageError(f"the image {base} has an unsuitable Python ({short(' '.join(words))}); {_BASE_ADVICE}")
    return packages.Interpreter(*words)


def _build(context: Context, arguments: Mapping[str, str], tag: str, stage: str, say: Say) -> None:
    """Build one stage of the Dockerfile. If that fails, print the end of its log, and raise `UsageError`."""
    options = [f"--build-arg={name}={value}" for name, value in arguments.items()]
    options.append(f"--label={TAG_LABEL}={tag}")
    command = ["docker", "build", "--force-rm", "--target", stage, "--tag", tag, *options, "-"]
    with tempfile.TemporaryFile() as archive:
        archive.write(archive_context(context))
        archive.seek(0)
        try:
            run_program(command, f"building {tag}", _TIMEOUT_S, say, archive)
        except ProgramFailure as failure:
            for line in [line for line in failure.output.splitlines() if line.strip()][-_BUILD_LOG_LINES:]:
                say(f"  {short(line)}")
            advice = f"each --package must exist, and {_BASE_ADVICE}"
            raise UsageError(f"cannot build the image on {arguments['BASE_IMAGE']}; {advice}") from failure


def _remove_superseded(tag: str, say: Say) -> None:
    """Remove the other images of this kind that are old and unused. Another checkout may need a recent image."""
    for line in docker("image", "ls", "--format", "{{.Tag}} {{.CreatedAt}}", NAME).splitlines():
        digest, *created = line.split()
        old_tag = f"{NAME}:{digest}"
        with suppress(ProgramFailure, ValueError):  # a container uses it, or its time has another format
            age = datetime.now(UTC) - datetime.strptime(" ".join(created[:3]), "%Y-%m-%d %H:%M:%S %z")
            if old_tag != tag and age > _RETENTION and _is_own_tag(old_tag):
                docker("image", "rm", old_tag)
                say(f"removed the superseded image {old_tag}")


def _is_own_tag(tag: str) -> bool:
    """Return whether splitbrain has built the image for this tag; see `docker.tags`."""
    label = '{{index .Config.Labels "' + TAG_LABEL + '"}}'
    return docker("image", "inspect", "--format", label, "--", tag) == tag


def _read_build_file(name: str) -> bytes:
    return Path(__file__).with_name(name).read_bytes()


def _place_in_site(files: packages.Files) -> Context:
    return {f"root/site/{path}": content for path, content in files.items()}
