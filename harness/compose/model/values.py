"""Find the values in a Compose project that may be secret. Helpers' values count too, since a node may print them."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

from splitbrain.harness.compose.model.files import list_bind_sources, read_texts
from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.project import SECTION, Project
from splitbrain.harness.safety.inventory import Inventory, Variable

_ASSIGNMENT = (
    r"(?m)^[ \t]*(?:export +)?(?P<name>[\w.-]+)[ \t]*[=:][ \t]*"
    r"""(?:'(?P<single>(?:\\'|[^'])*)'|"(?P<double>(?:\\.|[^"\\])*)"|(?P<bare>.*))"""
)
"""An entry of `.env`, such as `export NAME="a b"`. A quoted value may have several lines."""
_REFERENCE = r"\$(?:\$|(?P<bare>[A-Za-z_]\w*)|\{(?P<braced>\w+)(?::?-(?P<default>[^}]*))?\})"
"""`$$`, `$NAME`, `${NAME}` or `${NAME:-default}`."""
_ESCAPES = {r"\n": "\n", r"\r": "\r", r"\t": "\t", r"\\": "\\", r"\"": '"', r"\$": "$$"}


def add_project_values(project: Project, inventory: Inventory) -> None:
    services = project.services
    inventory.add_public_words(services)
    for service in services.values():
        inventory.add_public_words(re.findall("[a-z]+", service.get("image", "")))

    dotenv = _read_dotenv(project)
    interpolated = dotenv | dict(os.environ)
    for name, definition in project.model.get("secrets", {}).items():
        for text in _read_contents(definition, interpolated):
            inventory.add_secret(definition.get("environment", name.upper()), text)
    inventory.add_variables(dotenv.items())

    # Compose has merged each `env_file` into `environment`. Its values are those that the Compose files lack.
    written = "\n".join(text for _, text in read_texts(map(str, project.files)))
    variables = dict.fromkeys(variable for service in services.values() for variable in _list_variables(service))
    inventory.add_variables((name, value) for name, value in variables if not _is_written(value, written))
    for name, value in variables:
        inventory.add_setting(name, value)
    for reference in re.finditer(_REFERENCE, written):
        if reference["default"]:
            inventory.add_setting(reference["braced"], reference["default"])

    for command in _list_commands(project):
        inventory.add_command(command)
    for name, definition in project.model.get("configs", {}).items():
        for text in _read_contents(definition, interpolated):
            inventory.add_file(definition.get("file", name), text)
    # A mounted directory may be a whole source tree, with countless lines that look like credentials.
    mounted = [path for service in services.values() for path in list_bind_sources(service) if os.path.isfile(path)]
    for path, text in read_texts(mounted):
        inventory.add_file(path, text)


def read_variable(project: Project, name: str) -> str:
    """Return the value that Compose has for a variable."""
    return os.environ.get(name, _read_dotenv(project).get(name, ""))


def _is_written(value: str, text: str) -> bool:
    """Return whether a Compose file spells the value out, where `$` is doubled and a string may have escapes."""
    literal = value.replace("$", "$$")
    spellings = (value, literal, json.dumps(literal)[1:-1], json.dumps(literal, ensure_ascii=False)[1:-1])
    return any(spelling in text for spelling in spellings)


def _list_variables(service: Model) -> list[Variable]:
    variables = [*service.get("environment", {}).items(), *service.get("build", {}).get("args", {}).items()]
    return [(name, str(value)) for name, value in variables if value is not None]


def _list_commands(project: Project) -> list[list[str]]:
    client = (project.model.get(SECTION) or {}).get("client")
    commands = [client.get("command") if isinstance(client, dict) else client]
    for service in project.services.values():
        commands += [service.get("entrypoint"), service.get("command"), service.get("healthcheck", {}).get("test")]
        commands += [hook.get("command") for key in ("post_start", "pre_stop") for hook in service.get(key, ())]
    return [[command] if isinstance(command, str) else list(map(str, command)) for command in commands if command]


def _read_contents(definition: Model, variables: dict[str, str]) -> list[str]:
    """Return the texts of a secret or a config. An external one has none, and a directory has several."""
    if "file" in definition:
        return [text for _, text in read_texts([definition["file"]])]
    content = definition.get("content") or variables.get(definition.get("environment", ""))
    return [content] if content else []


def _read_dotenv(project: Project) -> dict[str, str]:
    """Return the variables that Compose reads for interpolation. Only its recent versions can print them."""
    paths = [project.file.parent / ".env"]
    paths += [Path(name).absolute() for name in os.environ.get("COMPOSE_ENV_FILES", "").split(",") if name]
    variables: dict[str, str] = {}
    for _, text in read_texts(map(str, paths)):
        for entry in re.finditer(_ASSIGNMENT, text.removeprefix("\ufeff")):
            variables[entry["name"]] = _evaluate(entry, variables | dict(os.environ))
    return variables


def _evaluate(entry: re.Match[str], variables: dict[str, str]) -> str:
    def expand(reference: re.Match[str]) -> str:
        if reference[0] == "$$":
            return "$"
        return variables.get(reference["bare"] or reference["braced"]) or reference["default"] or ""

    if entry["single"] is not None:
        return entry["single"].replace("\\'", "'")
    if entry["double"] is not None:
        text = re.sub(r"\\.", _unescape, entry["double"])
    else:
        text = entry["bare"].partition(" #")[0].strip()
    return re.sub(_REFERENCE, expand, text)


def _unescape(escape: re.Match[str]) -> str:
    return _ESCAPES.get(escape[0], escape[0])
