"""The leases of a history's operations. `checkers.leases` has the rules by which they are checked."""

from typing import Final

RENEW: Final = "renew"
"""The operation that extends the lease of a lock, or the time to live of a key."""

GRANTS: Final = frozenset({"acquire", "write", "put", "set", "cas", "append"})
"""The operations that begin a lease, in a history in which all leases have one length."""

FOREVER: Final = 1 << 62
"""The length of a lease that never ends. The other extreme is 0, for a lease that may end at any time."""

DEFAULT_MARGIN_SHARE: Final = 0.02
"""By how much of its length a lease may end early. That covers the drift of a clock, and a server that counts whole
milliseconds if the lease lasts at least 50 ms.
"""
