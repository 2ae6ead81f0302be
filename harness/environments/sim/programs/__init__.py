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

docs/simulator.md has the main limits. A program may also notice the following:

- Nodes have addresses in 192.0.2.0/24, and there is no IPv6. Data that is sent in one call is never split.
- Each reading of a clock takes one microsecond of virtual time. TLS in asyncio works only with certificates that are
  valid on the simulated date, 1 January 2025.
- Signal handlers get only the SIGTERM of a graceful stop, and the signals that a program sends to itself.
- A node is killed or paused only while all of its threads wait, or while it syncs. Its peers always see its connections
  close, whereas a machine that really loses power goes silent.
- C code sees all Python threads as a single thread, and no other thread runs while C code waits for a sync.
- A failed sync keeps the dirty pages, and writes with `O_SYNC` are never delayed and never fail.
- `node.directory` has the same path in every run, such as `/proc/self/fd/301`. The run's directory gets the nodes'
  logs, but of their data only the archives of the crashes before a failure.
- A file's modification time can be later than the write, because it is set only when the program next asks for it.
- A file of the user is ignored if it has the name of a standard module that the simulator has imported, such as
  `random` or `tempfile`.
- Clients run in the adapter's process, so the results of their methods must be picklable. Custom faults and checks
  cannot start a process.

These inputs still come from the real machine, and can keep a run from repeating:

- files outside `node.directory`, and the values from `/proc`, `resource.getrusage` and `shutil.disk_usage`
- inode numbers, and the timestamps and paths of files as C code sees them
- memory addresses, which any edit of the program may move; under Docker's default seccomp profile, they are also random
- the time that C code reads, if Linux forbids the simulator to patch the vDSO
"""
