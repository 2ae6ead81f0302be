"""Make Python on Linux resemble the platform in $IMITATED_PLATFORM, by removing what that platform lacks.

The platform `linux` stands for the builds of conda-forge and uv, which are made for old versions of glibc.
"""

# These choose their implementation when they are imported, and that of Linux is the only one here.
import asyncio  # noqa: F401
import ctypes
import os
import select
import shutil
import subprocess
import sys
import sysconfig
import tempfile  # noqa: F401
from importlib import import_module

PLATFORM = os.environ["IMITATED_PLATFORM"]
NOT_IN_PORTABLE_BUILDS = {"os": "pidfd_open memfd_create copy_file_range getrandom", "signal": "pidfd_send_signal"}
LINUX_ONLY = {
    "os": "sched_getaffinity sched_setaffinity fdatasync posix_fadvise pipe2 unshare setns O_PATH ST_NOATIME",
    "select": "epoll",
    "socket": "AF_NETLINK TCP_USER_TIMEOUT",
    "time": "CLOCK_BOOTTIME",
}
UNIX_ONLY = {
    "os": "fork wait waitid killpg setpgid getpgid geteuid uname sysconf statvfs pread pwrite fwalk mkfifo getloadavg "
    "O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK",
    "select": "poll",
    "signal": "SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGPROF SIGSTOP alarm setitimer pthread_sigmask",
    "time": "clock_gettime",
}


def remove(names_by_module):
    for module, names in names_by_module.items():
        for name in names.split():
            vars(import_module(module)).pop(name, None)


def refuse_linux_interfaces(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(("/proc/", "/sys/")):
        raise FileNotFoundError(arguments[0])
    if event == "ctypes.dlsym" and isinstance(arguments[0], ctypes.CDLL) and arguments[1] in ("prctl", "unshare"):
        raise AttributeError(arguments[1])


def select_only_sockets(*arguments):
    raise OSError("An operation was attempted on something that is not a socket")


remove(NOT_IN_PORTABLE_BUILDS)
if PLATFORM != "linux":
    sysconfig.get_config_vars()  # they are in a file that is named after the platform
    remove(LINUX_ONLY)
    sys.addaudithook(refuse_linux_interfaces)
if PLATFORM == "win32":
    for package in ("click", "pytest"):  # as above: these would import modules that only Windows has
        import_module(package)
    remove(UNIX_ONLY)
    select.select = select_only_sockets
    subprocess.Popen.kill = subprocess.Popen.terminate
    shutil._use_fd_functions = False  # before Python 3.13
    shutil._rmtree_impl = shutil._rmtree_unsafe
    sys.modules.update(dict.fromkeys(("fcntl", "grp", "pwd", "resource", "termios")))
sys.platform = PLATFORM
