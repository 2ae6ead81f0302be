"""A simulated node that runs the adapter's commands: its programs, their exits, and the faults of its disk."""

from __future__ import annotations

import os
import shlex
import signal
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from splitbrain.harness.agent.data_files import DataFiles, list_data_paths
from splitbrain.harness.agent.measurements import NO_ROLE, ProcessCounts, ProcessExit, Slowdown
from splitbrain.harness.agent.panics import MAX_OUTPUT_BYTES, add_output
from splitbrain.harness.agent.processes.tree import decode_exit_status
from splitbrain.harness.environments.base import DiskSetting, NodeObservation
from splitbrain.harness.environments.sim.loop import SimFuture
from splitbrain.harness.environments.sim.programs.command import PythonCommand, find_executable, parse_command
from splitbrain.harness.environments.sim.programs.escapes import EscapeError, build_refusal
from splitbrain.harness.environments.sim.programs.host import Host
from splitbrain.harness.environments.sim.programs.launch import Launch
from splitbrain.harness.environments.sim.programs.process import Program
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.nodes.location import NodeLocation, describe_failure, describe_status
from splitbrain.harness.nodes.timeouts import describe_setting
from splitbrain.harness.safety.escape import short
from splitbrain.harness.systems.commands import Commands


class ProgramNode:
    """The node with that `index` among the hosts. `programs` has the running programs, by role."""

    def __init__(self, host: Host, index: int, location: NodeLocation) -> None:
        self.host = host
        self.location = location
        self.data_files = DataFiles(host.directory)
        self.programs: dict[str, Program] = {}
        self.commands: Commands = {}
        self.counts = defaultdict[str, ProcessCounts](ProcessCounts)
        self.is_upgraded = False
        self.exits: list[ProcessExit] = []
        self._index = index
        self._launcher = host.simulation.launcher
        self._loop = host.simulation.loop
        self._recorder = host.simulation.recorder
        self._is_stopping = False

    @property
    def roles(self) -> Sequence[str]:
        return [role for role in self.commands if role != NO_ROLE]

    # -- setup

    def write_files(self, files: Mapping[str, str]) -> None:
        for name, text in files.items():
            path = self.host.directory / self._launcher.to_real_path(name)
            if not path.resolve().is_relative_to(self.host.directory):
                raise build_refusal(self.host.name, f"`files` names {name}, which is outside node.directory")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")

    async def run_setup_command(self, command: list[str], variables: Mapping[str, str], timeout_s: float) -> None:
        """Run a command to its end; in real time unless it is Python. Raises `EnvironmentFailure` if it fails."""
        ended = SimFuture()
        launch = self._prepare(command, variables) or self._prepare_real(command, variables)
        program = self.programs[NO_ROLE] = Program(self.host, launch, lambda _, status: ended.offer(status))
        if launch.executable is not None:
            program.wait_for_real_exit(timeout_s)
        self._loop.after(int(timeout_s * 1e9), ended.offer, None)
        status = await ended
        self._end_programs(NO_ROLE)
        if status != 0:
            too_slow = f"did not finish within {timeout_s:g} s ({describe_setting('startup_timeout')})"
            outcome = too_slow if status is None else describe_status(status)
            failure = describe_failure(command, outcome, "\n".join(self.host.output.list_last_lines()), "")
            raise EnvironmentFailure(f"{self.host.name}: the setup command {failure}")

    def _prepare(self, command: Sequence[str], variables: Mapping[str, str]) -> Launch | None:
        """Return how to start a Python program, or None if the command is something else."""
        program = [self._launcher.to_real_path(command[0]), *command[1:]]
        if (python := parse_command(program, variables, self.host.directory)) is None:
            return None
        arguments = [command[0] if word == program[0] else word for word in python.arguments]
        try:
            return self._launcher.prepare(python._replace(arguments=arguments), self._index)
        except EscapeError as escape:
            raise build_refusal(self.host.name, escape) from None

    def _prepare_real(self, command: list[str], variables: Mapping[str, str]) -> Launch:
        executable = find_executable(self._launcher.to_real_path(command[0]), variables, self.host.directory)
        if executable is None:
            raise UsageError(f"{self.host.name}: the setup command {short(command[0])} is not installed")
        launch = self._launcher.prepare(PythonCommand(self.location.python, (), ["-c", ""], {**variables}), self._index)
        return launch._replace(arguments=command, executable=executable)

    # -- processes

    def start(self, commands: Commands, variables: Mapping[str, str]) -> None:
        """Start the programs that are not running."""
        self.commands = commands
        self._is_stopping = False
        for role, command in commands.items():
            if role not in self.programs:
                if (launch := self._prepare(command, variables)) is None:
                    raise build_refusal(self.host.name, f"`{short(shlex.join(command))}` is not a Python program")
                self.host.clock.started_ns = self._loop.now_ns
                self.programs[role] = Program(
                    self.host, launch, partial(self._record_exit, role, self.host.output.size)
                )
                self._recorder.note_start(self.host.name, role)
                self.counts[role] = self.counts[role].add(starts=1)

    def _record_exit(self, role: str, start: int, program: Program, status: int) -> None:
        """`start` is the size of the log when the program was started."""
        del self.programs[role]
        self._recorder.note_stop(self.host.name, role, describe_status(status))
        if self._is_stopping and status == -signal.SIGKILL:
            return
        output = self.host.output
        now_ns = self._loop.now_ns
        size = min(max(0, output.size - start), MAX_OUTPUT_BYTES)
        text = os.pread(output.descriptor, size, output.size - size).decode(errors="replace")
        silent_s = (now_ns - output.lines[-1].time) / 1e9 if output.lines else 0
        ending = add_output(decode_exit_status(program.pid, status), text, silent_s)
        if not self._is_stopping or ending.is_crash_in_shutdown:
            words = next(reversed(output.list_last_lines()), None)
            self.exits.append(ending._replace(words=words, time_ns=now_ns, role=role or None))

    def _select(self, role: str) -> dict[str, Program]:
        return {name: program for name, program in self.programs.items() if role in (NO_ROLE, name)}

    def kill(self, role: str = NO_ROLE) -> bool:
        """Kill the programs of a role, or all. Return whether any was running."""
        self._count_stops(role)
        return self._end_programs(role)

    def _count_stops(self, role: str) -> None:
        if not self._is_stopping:  # else they were counted when they got SIGTERM
            for name in self._select(role):
                self.counts[name] = self.counts[name].add(stops=1)

    def _end_programs(self, role: str) -> bool:
        selected = self._select(role)
        for name, program in selected.items():
            del self.programs[name]
            if program.is_running:
                program.kill()
                self._recorder.note_stop(self.host.name, name, "is killed")
        return bool(selected)

    def terminate(self) -> None:
        """Send SIGTERM to all programs."""
        self._count_stops(NO_ROLE)
        self._is_stopping = True
        self.resume()
        for program in self.programs.values():
            program.post("signal", int(signal.SIGTERM))

    def pause(self, role: str = NO_ROLE) -> bool:
        selected = self._select(role)
        for program in selected.values():
            program.is_paused = True
        return bool(selected)

    def resume(self) -> None:
        for program in self.programs.values():
            program.resume()

    def observe(self) -> NodeObservation:
        """Return the state of the processes, the clock and the disk."""
        host = self.host
        return replace(
            self._observe_role(NO_ROLE),
            measured=(Slowdown(host.stopped_share), host.clock.measure(), *host.disk.measure()),
            member=self.location.member or host.name,
            roles={role: self._observe_role(role) for role in self.roles},
            is_upgraded=self.is_upgraded,
        )

    def _observe_role(self, role: str) -> NodeObservation:
        programs = list(self._select(role).values())
        is_paused = bool(programs) and all(program.is_paused for program in programs)
        return NodeObservation(programs[0].pid if programs else None, is_paused)

    # -- the disk

    def set_disk(self, setting: DiskSetting, logs: Sequence[str]) -> None:
        """End the disk's current fault, and begin that of the setting, as the disk layer of real nodes does.

        A volatile disk loses power when it stops being volatile. The adapter's `logs` are spared.
        """
        disk = self.host.disk
        if disk.setting.volatile and not setting.volatile:
            disk.lose_power(list_data_paths(logs))
            self._recorder.note_power_failure(self.host.name)
        disk.set(setting)
