"""The simulator for users' own Python programs.

Each program is a real process, and only one process runs at a time. A `process.Program` represents the process in
splitbrain, and advances it in *steps*:

1. splitbrain sends the process the virtual time, and any input that has arrived for it, such as packets.
2. The process runs until all of its threads are blocked. Its outputs, such as outgoing data, go to a file.
3. The process replies with the time of its next timer, and splitbrain reads the outputs from the file.

A `kill` fault sends a real SIGKILL, and a paused process simply takes no steps.

    splitbrain's process                              one process for each program, and one for the adapter
    event loop ─> Program ── time, inputs ──────────> virtual kernel ─> asyncio, threading, ... ─> the server
        ^            │  ^──── outputs, next timer ───────────┘                                       │
        └─ Transport ┘  └──── system calls of C code, reported by seccomp ───────────────────────────┘

The main parts are:

    virtual_kernel  runs inside each process, and replaces sockets, threads, time and randomness
    transport       carries data between the processes, which keep their own socket buffers
    syscalls        answers or refuses the system calls of C code, which bypasses the virtual kernel
    fork_server     starts processes quickly; `launch` chooses the libraries that it imports in advance
    disk            tracks which data a power failure may lose

Two simpler designs do not work:

- Replacing only asyncio's event loop would not cover the many programs that use threads or blocking clients.
- Running all nodes in a single process would make them share the global variables of every module. Importing a separate
  copy of each module for each node would not solve this, because a process cannot import a C extension twice.
"""
