"""The launcher: a static program that starts a node under a seccomp filter, and the daemon that serves the filter.

The filter is inherited by every process of the node. It reports the system calls that the disk layer and the clock
layer must hear of, and the caller waits until the daemon has answered.

The arm64 build has been tested only in qemu-user, which does not support seccomp, so installing the filter is untested.
"""
