"""The clock layer: gives the processes of one node a wrong clock, and leaves the machine's clock alone. x86-64 only.

Programs read the time through the vDSO, a library that the kernel maps into each process. At every execve, the
launcher's daemon holds the new program with ptrace, maps a stub and a page that the whole node shares, and points the
vDSO's clock functions to the stub. The stub adds the skew that the page describes. Threads and forks inherit all this,
and no process stays traced.

The kernel still has the true time. So the daemon also answers system calls that ask for the time, and translates
absolute deadlines, again whenever the clock is set.

Linux's time namespaces can neither shift the wall clock nor step a clock while a program runs. Preloaded libraries,
such as libfaketime, do not affect Go programs or statically linked programs.

The layer has these limits, besides the limits that `agent.launcher` lists:

- Relative timeouts, file times, socket timestamps, CPU time, `adjtimex` and `rdtsc` do not follow the node's clock.
- The clock of a 32-bit program, or of a program under a debugger, cannot be skewed. The layer then counts as failed,
  and the verdict is unknown even if the history has a violation.
- A step of the clock does not wake a timer that has `TFD_TIMER_CANCEL_ON_SET`, and the deadlines of io_uring are not
  translated. If a clock fault has hit a node that uses either feature, a failure to recover is unknown.
- The stub has no unwind tables. So if `pthread_cancel` cancels a thread while that thread waits for a deadline on a
  skewed clock, the C++ destructors on its stack do not run.
"""
