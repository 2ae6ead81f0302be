"""Start the nodes of a reproducer as services of a private Compose project. See `support/compose.sh`."""

from __future__ import annotations

import json
import math
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

from splitbrain.harness.compose.model.program import Model
from splitbrain.harness.compose.model.project import Project
from splitbrain.harness.compose.model.services import describe_node, describe_service
from splitbrain.harness.compose.model.startup import COMPLETED
from splitbrain.harness.compose.running.images import name_local_images, name_upgrade
from splitbrain.harness.compose.system import ComposeSystem
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.report.bug import launch_image
from splitbrain.harness.report.bug.compose_restart import RestartPlan, Site
from splitbrain.harness.report.bug.images import Image, ImageVariables, find_image
from splitbrain.harness.report.bug.launch import Draft, Launch, NoScriptError, list_programs, read_commands
from splitbrain.harness.report.bug.mounted_files import MountedFiles
from splitbrain.harness.report.bug.saved_data import Restart
from splitbrain.harness.run.environment import choose_layers, needs_data
from splitbrain.harness.systems.description import NodeDescription

_MODEL = "compose.json"
# `load_project` turns these marks, and those of the images, into variables, after it has escaped every other `$`.
_REPORT = "@REPORT@"
_PROJECT = "@REPORT_PROJECT@"
_LABELS = {"reproduce": _PROJECT}
_HOST_OPTIONS = {"extra_hosts": "add-host", "dns_search": "dns-search", "dns_opt": "dns-option"}
"""The settings of a service that have other names as options of `docker run`."""


def launch_compose(draft: Draft, restart: Restart) -> Launch:
    system = draft.system
    assert isinstance(system, ComposeSystem)
    assert system.project is not None
    assert draft.layout.subnet is not None
    site = Site(
        network=_PROJECT,
        subnet=draft.layout.subnet,
        addresses={node.location.name: node.location.address for node in draft.layout.nodes},
        holders={node: _name_holder(node) for node in draft.test.nodes},
        roots={node: f"{_REPORT}/{node}/data" for node in draft.test.nodes},
        labels=_LABELS,
    )
    separates = needs_data(draft.test, choose_layers(draft.test, system))
    try:
        images = _find_images(draft, system.project)
        plan = RestartPlan(system, site, {name: _get_details(name, images[name]) for name in images}, separates)
    except (EnvironmentFailure, UsageError) as error:
        raise NoScriptError(f"the project's volumes could not be determined: {error}") from error
    for volume in plan.model["volumes"].values():
        if volume.get("external"):
            raise NoScriptError(f"the project reads the external volume {volume['name']}, which was not saved")
    writer = _ProjectWriter(draft, restart, plan, system.project, images)
    return writer.write(MountedFiles(draft, system.project, plan, _REPORT))


def _find_images(draft: Draft, project: Project) -> dict[str, Image]:
    names = name_local_images(project)
    return {service: find_image(draft.image_ids.get(service), *name) for service, name in names.items()}


def _get_details(service: str, image: Image) -> Model:
    if image.details is None:
        wanted = f"{service}, {image.id}" if image.id else service
        raise UsageError(f"the engine lacks the image of {wanted}; load it, or let `splitbrain try` build or pull one")
    return dict(image.details)


def _name_holder(node: str) -> str:
    return f"{_PROJECT}_{node}"


class _ProjectWriter:
    def __init__(
        self, draft: Draft, restart: Restart, plan: RestartPlan, project: Project, images: Mapping[str, Image]
    ) -> None:
        self._draft = draft
        self._restart = restart
        self._plan = plan
        self._services = {name: self._describe_service(name) for name in plan.model["services"]}
        for node in draft.layout.nodes:
            self._services[node.location.name] = self._describe_node(node)

        self._programs = {node: self._list_programs_by_volume(node) for node in restart.data}
        self._variables = self._assign_images(project, images)
        client = draft.test.client_command
        self._client = plan.replicas[client.service][0] if client and client.service else None

    def write(self, files: MountedFiles) -> Launch:
        draft = self._draft
        model = {key: self._plan.model.get(key, {}) for key in ("networks", "volumes", "configs", "secrets")}
        model["services"] = self._services

        lines = self._variables.format_commands(draft.values.quote)
        lines += ["ignore_engine_proxies", f"create_network {draft.layout.subnet}"]
        lines += files.write(model)
        text = json.dumps(model, indent=1, ensure_ascii=False) + "\n"
        lines += draft.values.write_file(draft.directory / _MODEL, text, is_for_container=True)
        for node in draft.layout.nodes:
            lines += self._prepare_node(node)
        lines.append(f"load_project {_MODEL} {math.ceil(draft.test.timeouts.startup_timeout)}")
        lines += self._start_helpers()
        return Launch(
            entry=[". ./support/compose.sh", *launch_image.ENTRY],
            preparation=lines,
            nodes={node.location.name: self._start_node(node) for node in draft.layout.nodes},
            notes=[*self._list_notes(), *files.notes],
            doubt=self._plan.find_unsaved_state(),
            read_prefixes=launch_image.list_read_prefixes(draft),
            service_prefix=launch_image.format_prefix(draft, self._client) if self._client else (),
        )

    # -- the model

    def _describe_service(self, name: str) -> Model:
        service = describe_service(self._plan.model["services"][name], self._plan.images[name], _LABELS)
        service["container_name"] = f"{_PROJECT}-{name}"
        # A variable without a value would get that of the reader's shell.
        variables = service.get("environment", {})
        service["environment"] = {variable: value for variable, value in variables.items() if value is not None}
        unused = [key for key in service if key.startswith("x-") or key in ("env_file", "label_file")]
        return {key: value for key, value in service.items() if key not in unused}

    def _describe_node(self, node: NodeDescription) -> Model:
        name = node.location.name
        data = self._restart.data.get(name)
        (command,) = read_commands(node, data)
        image = self._plan.images[name]
        holder = _name_holder(name)
        service = describe_node(self._services[name], image, holder, None, command, node.read_variables())
        if launch_image.needs_init(self._draft):
            service["init"] = True
        return service

    def _assign_images(self, project: Project, images: Mapping[str, Image]) -> ImageVariables:
        """Give each service the mark of its image's variable. The nodes get the first variables."""
        by_replica = {name: images[service] for service, names in self._plan.replicas.items() for name in names}
        variables = ImageVariables()
        for name in dict.fromkeys([*self._draft.test.nodes, *self._services]):
            image = by_replica[name]
            if upgrade := launch_image.find_upgrade_image(self._draft, self._restart.data.get(name)):
                image = launch_image.find_named_image(self._draft, name_upgrade(project, upgrade), upgrade)
            self._services[name]["image"] = f"@{variables.add(image, name)}@"
        return variables

    # -- commands

    def _prepare_node(self, node: NodeDescription) -> list[str]:
        name = node.location.name
        host = self._plan.hosts[name]
        options = [f"--network-alias={alias}" for alias in host.aliases]
        for key, setting in host.options.items():
            values = setting if isinstance(setting, list) else [setting]
            options += [f"--{_HOST_OPTIONS.get(key, key)}={value}" for value in values]
        lines = [launch_image.format_holder(self._draft, node, options)]
        volumes = set(self._plan.storage.data[name].values()) - {"."}
        lines += [shlex.join(["create_directory", f"{name}/data/{volume}"]) for volume in sorted(volumes)]
        return lines

    def _start_helpers(self) -> list[str]:
        plan = self._plan
        helpers = plan.list_helpers()
        # The client is needed even if no node ever becomes healthy.
        early = [name for name in helpers if name == self._client or not plan.follows_nodes(name)]
        lines = []
        for name in helpers:
            conditions = plan.list_conditions([name])
            start = shlex.join(["start_service", name])
            if name in early:
                lines += [*_format_requirements(conditions, early), start]
            else:
                waits = [shlex.join(["await_service", *condition]) for condition in conditions]
                lines.append(" && ".join([*waits, start]) + " &")

        conditions = plan.list_conditions(self._draft.test.nodes)
        conditions += [(job, COMPLETED) for job in plan.init_jobs]
        lines += _format_requirements(conditions, early)
        lines += [shlex.join(["watch_helper", name, self._draft.test.nodes[0]]) for name in plan.list_used_servers()]
        return list(dict.fromkeys(lines))

    def _start_node(self, node: NodeDescription) -> list[str]:
        name = node.location.name
        lines = [f"run_service {self._draft.quote(command)}" for command in node.read_setup_commands()]
        if data := self._restart.data.get(name):
            for volume, programs in self._programs[name].items():
                lines.append(shlex.join(["restore_volume", volume, data.archive.name, *sorted(programs)]))
        return [*lines, shlex.join(["start_service", name]), shlex.join(["watch_container", name])]

    def _list_programs_by_volume(self, node: str) -> dict[str, set[str]]:
        """Return each of the node's volumes, with the files in it that the node's command may execute."""
        service = self._services[node]
        image = self._plan.images[node]["Config"]
        entrypoint = service.get("entrypoint") or image.get("Entrypoint") or []
        command = service.get("command") or image.get("Cmd") or []
        directory = service.get("working_dir") or image.get("WorkingDir") or "/"

        volumes = self._plan.storage.data[node]
        programs: dict[str, set[str]] = {volume: set() for volume in volumes.values() or ["."]}
        for path in list_programs([[*entrypoint, *command]], directory):
            mount = self._plan.storage.find_mount(node, str(path))
            if mount is None or mount["target"] not in volumes or path == Path(mount["target"]):
                continue
            if mount["target"] in self._plan.storage.origins.get(node, ()):
                raise NoScriptError(f"{node} would have to run {path} from its saved data")
            programs[volumes[mount["target"]]].add(str(path.relative_to(mount["target"])))
        return programs

    def _list_notes(self) -> Iterator[str]:
        yield launch_image.describe_engine(self._draft)
        yield "It needs Compose 2 or later. Its project has a random name and new volumes, and publishes no port."
        yield from self._variables.list_notes()
        if self._plan.skipped:
            yield f"These services count as finished jobs, and do not run again: {', '.join(self._plan.skipped)}."
        yield "Only the volumes that belong to a single node were saved. All else begins as in a new project."
        if unsaved := self._plan.find_unsaved_state():
            yield f"A wrong or missing answer is inconclusive, because {unsaved}."


def _format_requirements(conditions: Iterable[tuple[str, str]], started: Collection[str]) -> list[str]:
    return [shlex.join(["require_service", name, condition]) for name, condition in conditions if name in started]
