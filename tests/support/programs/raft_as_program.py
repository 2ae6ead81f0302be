"""The built-in Raft as an ordinary Python program, on asyncio and real files, without its own support for faults."""

from splitbrain import System
from splitbrain.harness.systems.builtin.raft import Raft


class RaftAsProgram(Raft):
    about = "the built-in Raft, run as an ordinary program"
    has_raft_traces = False
    supports_simulation = False  # the simulator must run the command, not its own implementation of the nodes
    lacks = System.lacks
    include_faults = ("disk", "clock")

    def command(self, node, nodes):
        words = super().command(node, nodes)
        words[words.index("--clock-base") + 1] = "realtime"  # so that a step of the clock shows in its status
        for option in ("--clock", "--disk"):
            position = words.index(option)
            del words[position : position + 2]
        return words
