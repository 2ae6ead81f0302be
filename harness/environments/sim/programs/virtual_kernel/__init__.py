"""The virtual kernel: the part of the simulator that runs inside a simulated process, in place of the operating system.

It replaces `_socket`, `select`, `_thread`, `_signal`, `time` and parts of `os` before any other module is imported. The
stock `asyncio`, `threading` and `http.server` then run on top of it, on virtual time. Threads are greenlets.

The process may run another interpreter, in which splitbrain is not installed. So this package imports only the standard
library and greenlet, and it is imported under its own name. Like a kernel it exists once per process, so its state is
kept in module variables.

The replaced modules are private parts of CPython, which can change in any new version. The simulator therefore supports
only the tested versions in `protocol.SUPPORTED_VERSIONS`. A conformance suite
(tests/support/machines/kernel_behaviours) runs the same programs on the real kernel and on the virtual kernel, and
requires the same results. To run the suite with another interpreter, install greenlet there and name the interpreter:

    SPLITBRAIN_TEST_PYTHON=/usr/bin/python3.13 pytest tests/harness/environments/sim/programs/test_virtual_kernel.py
"""
