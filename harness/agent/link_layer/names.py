"""The names of the link layer's points and outcomes, which the harness reads too.

The point `after s3: PUT /t/#.manifest (if-none-match)` has a moment, a helper and the name of a request.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

BEFORE: Final = "before"
"""The node has sent the request, and the helper has not got it."""
AFTER: Final = "after"
"""The helper has answered, its reply shows success, and the node has not got the reply."""

LOSE_REPLY: Final = "lose-reply"
LOSE_REQUEST: Final = "lose-request"
LATE: Final = "late"
ERROR: Final = "error"

READ_MARK: Final = " (read)"
"""The end of the name of a request that changes nothing."""
HTTP_REQUEST: Final = "[A-Z]+ /"
"""A pattern for the beginning of the name of an HTTP request."""

POINTS_BY_OUTCOME: Final = {
    LOSE_REPLY: rf"^{AFTER} \S+: ",
    LOSE_REQUEST: rf"^{BEFORE} \S+: ",
    LATE: rf"^{BEFORE} \S+: ",
    ERROR: rf"^{AFTER} \S+: {HTTP_REQUEST}",
}
"""A pattern for the points at which each outcome is possible."""


class RequestPoint(NamedTuple):
    moment: str
    helper: str
    request: str

    def __str__(self) -> str:
        return f"{self.moment} {self.helper}: {self.request}"

    @property
    def is_read(self) -> bool:
        return self.request.endswith(READ_MARK)

    @property
    def is_commit(self) -> bool:
        """Whether the request ends a transaction, or is a conditional write."""
        return re.search(r"^COMMIT \(|^MULTI |\(if-(none-)?match\)$", self.request) is not None

    @property
    def is_named_by_size(self) -> bool:
        return re.fullmatch(r"up to \d+ bytes", self.request) is not None


def parse_point(name: str) -> RequestPoint | None:
    """Return the parts of a request's point; None for any other point, such as `after write log`."""
    match = re.fullmatch(rf"({BEFORE}|{AFTER}) (\S+): (.*)", name)
    return None if match is None else RequestPoint(*match.groups())


def name_by_size(size: int) -> str:
    return f"up to {1 << (size - 1).bit_length()} bytes"
