"""The clock layer: gives the processes of one node a wrong clock, and leaves the machine's clock alone. x86-64 only.

Programs read the time through the vDSO, a library that the kernel maps into each process. At every execve, the
launcher's daemon holds the new program with ptrace, maps a stub and a page that the whole node shares, and points the
vDSO's clock functions to the stub. The stub adds the skew that the page describes. Threads and forks inherit all this,
and no process stays traced.

The kernel still has the true time. So the daemon also answers system calls that ask for the time, and translates
absolute deadlines, again whenever the clock is set.

Linux's time namespaces can neither shift the wall clock nor step a clock while a program runs. Preloaded libraries,
such as libfaketime, do not affect Go programs or statically linked programs.
"""
