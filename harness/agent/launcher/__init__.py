"""The launcher: a static program that starts a node under a seccomp filter, and the daemon that serves the filter.

The filter is inherited by every process of the node. It reports the system calls that the disk layer and the clock
layer must hear of, and the caller waits until the daemon has answered.

The arm64 build has been tested only in qemu-user, which does not support seccomp, so installing the filter is untested.

The filter has these side effects and limits, with either layer:

- If a signal arrives during a reported call, such as `execve` or `sync`, and its handler lacks `SA_RESTART`, the call
  can fail with `EINTR`. If a node exits and its last lines mention that error, the verdict is therefore unknown.
- Without `CAP_SYS_ADMIN`, as in the container of an adapter's `image`, a process can install a filter only by giving up
  setuid programs. So `sudo` gains no privileges there, whereas dropping privileges works as usual.
- A process can have only one filter with a listener, so the layers do not work under a container runtime that has
  installed its own listener.
"""
