"""The part of the simulator that runs inside a simulated process.

It replaces the lowest modules of the standard library, such as `_socket`, `select`, `_thread` and `time`, before any
others are imported. The stock `asyncio`, `threading` and `http.server` then run on top of it, on virtual time.

The process may run another interpreter, in which splitbrain is not installed. So this package imports only the standard
library and greenlet, and it is imported under its own name. Like a kernel it exists once per process, so its state is
kept in module variables.
"""
