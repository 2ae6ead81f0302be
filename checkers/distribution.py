"""The Linux distribution of this machine, and how its users install packages.

Elsewhere in splitbrain, packages have Debian's names.
"""

import platform
from collections.abc import Mapping
from typing import NamedTuple


class _PackageManager(NamedTuple):
    command: str
    names: Mapping[str, str] = {}
    """The packages that splitbrain advises and that have another name than in Debian."""


_PACKAGE_MANAGERS = {
    "debian": _PackageManager("apt-get install"),
    "ubuntu": _PackageManager("apt-get install"),
    "fedora": _PackageManager(
        "dnf install",
        {
            "busybox-static": "busybox",
            "docker.io": "moby-engine",
            "iptables": "iptables-nft",
            "openssh-client": "openssh-clients",
            "python3-dev": "python3-devel",
            "qemu-utils": "qemu-img",
            "uidmap": "shadow-utils",
        },
    ),
    "arch": _PackageManager(
        "pacman -S",
        {
            "busybox-static": "busybox",
            "docker.io": "docker",
            "openssh-client": "openssh",
            "python3-dev": "python",
            "qemu-utils": "qemu-img",
            "uidmap": "shadow",
        },
    ),
}


def identify_distribution() -> str | None:
    """Return the known distribution that this one is or derives from, such as "ubuntu" on Linux Mint."""
    try:
        release = platform.freedesktop_os_release()
    except OSError:
        return None
    closest_first = [release["ID"], *release.get("ID_LIKE", "").split()]
    return next((name for name in closest_first if name in _PACKAGE_MANAGERS), None)


def advise_installation(*packages: str) -> str:
    """Return the command that installs the packages here, or an instruction if the distribution is unknown."""
    distribution = identify_distribution()
    if distribution is None:
        return f"install what Debian calls {', '.join(packages)}"
    command, names = _PACKAGE_MANAGERS[distribution]
    return " ".join([command, *(names.get(package, package) for package in packages)])
