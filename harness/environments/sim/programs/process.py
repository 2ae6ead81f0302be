"""One start of a program on a simulated host: when its process takes a step, and what becomes of the step's outputs."""

from __future__ import annotations

import marshal
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Any, Final

from splitbrain.harness.environments.base import Node
from splitbrain.harness.environments.sim.programs.channel import SUSPENDED
from splitbrain.harness.environments.sim.programs.disk import DiskMirror, HostDisk, identify
from splitbrain.harness.environments.sim.programs.escapes import EscapeError, build_refusal
from splitbrain.harness.environments.sim.programs.host import Host
from splitbrain.harness.environments.sim.programs.launch import Launch
from splitbrain.harness.environments.sim.programs.syscalls import CallHandler
from splitbrain.harness.environments.sim.recording import CLIENTS

_MAX_LATENESS_NS: Final = 100_000
"""How long a process may take to notice an input or a timer. Whatever arrives meanwhile goes into the same step."""
_MAX_CLOCK_LEAD_NS: Final = 100_000
"""How far its clock may be ahead when its outputs leave. It is less than the latency of the network."""
_MAX_START_NS: Final = 50_000_000
_C_CLOCK_TICK_NS: Final = 1000
_SOCKET_OUTPUTS: Final = frozenset({"bind", "unbind", "connect", "send", "datagram", "shutdown", "close"})


class Program:
    """A simulated process. It is the `SocketOwner` of its sockets, and the `Machine` that its system calls reach.

    `on_exit` is called with the exit code, or -N after signal N, unless `kill` ends the process. `disks` are the disks
    that the process may write to. Methods that take a step raise `UsageError` if the program cannot be simulated.
    """

    def __init__(
        self, host: Host, launch: Launch, on_exit: Callable[[Program, int], None], disks: Sequence[HostDisk] = ()
    ) -> None:
        self.pid = host.allocate_pid()
        self.is_running = True
        self.is_paused = False
        self.on_message: Callable[[bytes], None] = lambda data: None
        """Called with what the program sends on its socket to the harness."""
        self._host = host
        self._simulation = host.simulation
        self._loop = host.simulation.loop
        self._server = launch.server
        self._on_exit = on_exit
        self._disks = disks or [host.disk]
        self._random = Random(f"{self._simulation.seed}/program/{host.name}/{self.pid}")
        self._inputs: list[tuple[object, ...]] = []
        self._step_ns: int | None = None
        self._last_c_reading_ns = 0
        self._is_suspended = False
        """Whether a step is unfinished, for example because C code waits for a sync. All threads stand still."""
        self._continuation: tuple[int, Callable[[], None]] | None = None
        """When to resume that step, and how, once that is known."""
        seed = self._random.getrandbits(62)
        is_real = launch.executable is not None
        handler = CallHandler(self, Random(seed), is_real)
        self._channel = self._simulation.launcher.start(
            launch, host.name, self.pid, seed, host.output.descriptor, handler
        )
        host.real_pids.append(self._channel.pid)
        if not is_real:
            self._schedule_step(int(self._random.random() * _MAX_START_NS))

    @property
    def node(self) -> Node:
        return self._host.name

    # -- control

    def post(self, *event: object) -> None:
        """Pass an input to the program's next step."""
        if self.is_running:
            self._inputs.append(event)
            if len(self._inputs) == 1:
                self._schedule_step(self._draw_lateness_ns())

    def resume(self) -> None:
        if self.is_paused:
            self.is_paused = False
            self._schedule_step(0)

    def reschedule_timers(self) -> None:
        """Take a step now, because the rate of the clock may have changed."""
        self._schedule_step(0)

    def kill(self) -> int:
        """Kill the process, and return its exit status."""
        self.is_running = self.is_paused = False
        self._host.real_pids.remove(self._channel.pid)
        status = self._server.kill(self._channel)
        for disk in (self._host.disk, *self._disks):
            disk.abandon_syncs(self)
        self._simulation.transport.close_all(self)
        self._host.collect_output(is_final=True)
        return status

    def wait_for_real_exit(self, timeout_s: float) -> None:
        """Wait until a program that is not simulated has exited. No virtual time passes."""
        self._finish_step(timeout_s)

    # -- steps

    def _draw_lateness_ns(self) -> int:
        return 1 + int(self._random.random() * _MAX_LATENESS_NS)

    def _schedule_step(self, delay_ns: int) -> None:
        time_ns = self._host.find_next_turn_ns(self._loop.now_ns + delay_ns)
        if self._step_ns is None or time_ns < self._step_ns:
            self._step_ns = time_ns
            self._loop.at(time_ns, self._step, time_ns)

    def _step(self, time_ns: int) -> None:
        if time_ns != self._step_ns:  # an earlier step has replaced this one
            return
        self._step_ns = None
        if not self.is_running or self.is_paused:
            return
        if not self._is_suspended:
            inputs = self._inputs
            self._inputs = []
            self._simulation.recorder.note_inputs(self.node, inputs)
            self._simulation.launcher.cpu.before_step(self._channel.pid)
            self._channel.send((*self._host.clock.read_ns(), inputs))
            self._finish_step()
        elif self._continuation is not None:
            due_ns, action = self._continuation
            if time_ns < due_ns:
                self._schedule_step(due_ns - time_ns)
            else:
                self._is_suspended = False
                self._continuation = None
                action()

    def _continue_at(self, time_ns: int, action: Callable[[], None]) -> None:
        self._is_suspended = True
        self._continuation = (time_ns, action)
        self._schedule_step(time_ns - self._loop.now_ns)

    def _finish_step(self, *timeout_s: float) -> None:
        try:
            reply = self._channel.receive(*timeout_s)
        except EOFError:
            self._on_exit(self, self.kill())
            return
        except EscapeError as escape:
            raise build_refusal(self._describe(), escape) from None
        self._host.collect_output()
        if reply is SUSPENDED:
            return
        monotonic_ns, timer_ns, wall_reads, monotonic_reads, ending = reply
        if wall_reads or monotonic_reads:
            self._host.clock.count_reads(wall_reads, monotonic_reads)
        outputs = [*self._channel.take_outputs()]
        if ending:
            outputs.append((monotonic_ns, *ending))
        self._apply_outputs(outputs, monotonic_ns, partial(self._schedule_next_step, timer_ns))

    def _apply_outputs(self, outputs: Sequence[tuple[Any, ...]], monotonic_ns: int, then: Callable[[], None]) -> None:
        """Apply outputs once the host's clock shows that time, and then make a call.

        Each reading has advanced the program's clock, and no process may get a message before it was sent.
        """

        def apply() -> None:
            for _, *output in outputs:
                self._apply_output(*output)
            then()

        due_ns = self._host.clock.find_true_time_ns(monotonic_ns)
        if due_ns - self._loop.now_ns <= _MAX_CLOCK_LEAD_NS:
            apply()
        else:
            self._continue_at(due_ns, apply)

    def _schedule_next_step(self, timer_ns: int | None) -> None:
        if self._inputs:
            self._schedule_step(self._draw_lateness_ns())
        elif timer_ns is not None:
            wait_ns = max(0, self._host.clock.find_true_time_ns(timer_ns) - self._loop.now_ns)
            self._schedule_step(wait_ns + self._draw_lateness_ns())

    def _apply_output(self, kind: str, *arguments: Any) -> None:  # noqa: ANN401 - see `virtual_kernel.protocol`
        if kind in _SOCKET_OUTPUTS:
            self._simulation.digest.add(marshal.dumps((self._loop.now_ns, self.node, kind, arguments), 2))
            getattr(self._simulation.transport, kind)(self, *arguments)
        elif kind == "message":
            self.on_message(*arguments)
        elif kind == "sync":
            number, descriptor, data_only = arguments
            self._sync(f"/proc/{self._channel.pid}/fd/{descriptor}", data_only, partial(self.post, "synced", number))
        elif kind == "exit":
            self.kill()
            self._on_exit(self, *arguments)
        else:
            reason, stack, thread = arguments
            raise build_refusal(self._describe(thread), EscapeError(reason, stack))

    def _describe(self, thread: str = "") -> str:
        """Return who cannot be simulated. The threads of custom faults and checks are named after them."""
        if self.node != CLIENTS:
            return self.node
        return thread if thread.startswith("the custom ") else "the adapter"

    # -- system calls

    def read_clock_ns(self, is_wall: bool) -> int:
        self._host.clock.count_reads(is_wall, not is_wall)
        monotonic_ns, wall_offset_ns = self._host.clock.read_ns()
        self._last_c_reading_ns = max(monotonic_ns, self._last_c_reading_ns + _C_CLOCK_TICK_NS)
        if is_wall:
            return self._last_c_reading_ns + wall_offset_ns
        return self._last_c_reading_ns

    def _list_mirrors(self) -> Iterator[DiskMirror]:
        return (disk.mirror for disk in self._disks if disk.mirror is not None)

    def before_open(self, path: str, given_path: str, flags: int) -> None:
        self._simulation.opened_files.add(None if self.node == CLIENTS else self.node, given_path, flags)
        for mirror in self._list_mirrors():
            mirror.before_open(path, flags)

    def before_name_change(self) -> None:
        for mirror in self._list_mirrors():
            mirror.before_name_change()

    def before_truncation(self, path: str, size: int) -> None:
        for mirror in self._list_mirrors():
            mirror.before_truncation(path, size)

    def before_synchronous_write(self, path: str) -> None:
        for mirror in self._list_mirrors():
            mirror.before_synchronous_write(path)

    def begin_sync(self, path: str | None, data_only: bool, answer: Callable[[int], object]) -> bool:
        """Suspend the step until the disk has finished. What the program has sent so far leaves before that."""

        def finish(error: int) -> None:
            self._channel.set_clock(self._server.clock_address, self._host.clock.read_ns()[0])
            answer(error)
            self._finish_step()

        def begin() -> None:
            self._is_suspended = True
            self._sync(path, data_only, lambda error: self._continue_at(self._loop.now_ns, partial(finish, error)))

        if outputs := self._channel.take_outputs():
            self._apply_outputs(outputs, outputs[-1][0], begin)
        else:
            begin()
        return True

    def _sync(self, path: str | None, data_only: bool, answer: Callable[[int], object]) -> None:
        """Sync a file on the disk that has it."""
        owners = (disk for disk in self._disks if path and disk.mirror and disk.mirror.knows(identify(path)))
        next(owners, self._host.disk).begin_sync(path, data_only, self, answer)
