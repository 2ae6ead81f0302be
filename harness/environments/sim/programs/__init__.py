"""The simulator for users' own Python programs. docs/simulator-internals.md explains the design.

Each program is a real process, in which `virtual_kernel` replaces sockets, threads, time and randomness. The processes
take steps one at a time, when the simulator's event loop tells them to. A seccomp filter catches what C code does.
"""
