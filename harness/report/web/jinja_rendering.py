"""Render the server's own pages with Jinja. Every string is escaped, including invisible characters."""

from __future__ import annotations

import os
from collections.abc import Mapping
from datetime import datetime
from functools import cache
from urllib.parse import quote

from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup

from splitbrain.harness.escape import terminal
from splitbrain.harness.report.html_helpers import read_asset


def render_template(name: str, context: Mapping[str, object]) -> str:
    """Render the template with this name."""
    return _get_environment().get_template(name).render(context)


@cache
def _get_environment() -> Environment:
    """Return the Jinja environment for the server's templates."""
    environment = Environment(
        loader=PackageLoader(__package__), autoescape=True, finalize=_escape_invisible, undefined=StrictUndefined,
        trim_blocks=True, lstrip_blocks=True,
    )  # fmt: skip
    environment.filters |= {"path": quote_path, "time": _format_time, "size": _format_size}
    environment.globals["style"] = Markup(read_asset("style.css"))
    return environment


def quote_path(path: object) -> str:
    """Percent-encode a path for a URL, byte by byte, because file names need not be UTF-8."""
    return quote(os.fsencode(str(path)))


def _escape_invisible(value: object) -> object:
    """Escape control and invisible characters in a template value, unless it is `Markup`."""
    return value if isinstance(value, Markup) else terminal(str(value))


def _format_time(seconds: float) -> str:
    """Return the local date and time, to the minute."""
    return datetime.fromtimestamp(seconds).strftime("%Y-%m-%d %H:%M")


def _format_size(size: int) -> str:
    """Return a number of bytes with at most three digits and a unit."""
    for unit in ("B", "kB", "MB"):
        if size < 1000:
            return f"{size:.0f} {unit}"
        size /= 1000  # type: ignore[assignment]
    return f"{size:.1f} GB"
