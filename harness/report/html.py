"""HTML building blocks that all pages share: escaping, tables, copyable commands, and the page template.

The content of a store is untrusted, so every string must go through `escape_html`.
"""

from __future__ import annotations

import hashlib
from base64 import b64encode
from collections.abc import Iterable, Sequence
from html import escape
from pathlib import Path
from string import Template
from typing import NamedTuple

from splitbrain.harness.safety import escape as escaped

ORIGINAL_LINK = '<a id="original" href="'
"""How the link from a shrunk run to its original begins. A relative address follows."""


class Table(NamedTuple):
    """A table with a title, omitted if it has no rows."""

    title: str
    columns: Sequence[str]
    rows: Sequence[Sequence[str]]


def render_document(
    *,
    title: str,
    verdict: str,
    heading: str,
    sentence: str,
    notes: Iterable[str],
    commands: Iterable[tuple[str, str]],
    main: str,
    scripts: Iterable[str],
) -> str:
    """Render a self-contained page: a header with the verdict and suggested `commands`, followed by `main`.

    `main` is HTML, and all other strings are escaped. The page's content security policy allows only its own scripts,
    and no network requests.
    """
    script = "\n".join(['"use strict";', *(read_asset(f"page/script/{name}.js") for name in scripts)])
    return Template(read_asset("page.html")).substitute(
        title=escape_html(title),
        verdict=escape_html(verdict),
        heading=escape_html(heading),
        sentence=escape_html(sentence),
        notes="".join(f'<p class="note">{escape_html(note)}</p>' for note in notes),
        commands=render_commands(commands),
        main=main,
        script=script,
        script_hash=hash_script(script),
        style=read_asset("style.css"),
    )


def escape_html(value: object) -> str:
    """Return the value as HTML that renders literally. Invisible and bidirectional characters are escaped."""
    return escape(escaped.terminal(str(value)), quote=True)


def read_asset(name: str) -> str:
    """Return a file of this package, such as `style.css`."""
    return (Path(__file__).parent / name).read_text(encoding="utf-8")


def hash_script(script: str) -> str:
    """Return the hash by which a content security policy allows a script."""
    return f"sha256-{b64encode(hashlib.sha256(script.encode()).digest()).decode()}"


def render_commands(commands: Iterable[tuple[str, str]]) -> str:
    """Render (purpose, command) pairs, each with a button that copies the command."""
    rows = "".join(
        f'<span>{escape_html(purpose)}</span><code tabindex="0">{escape_html(command)}</code>'
        f'<button type="button" data-copy="{escape_html(command)}">copy</button>'
        for purpose, command in commands
    )
    return f'<div class="commands">{rows}</div>' if rows else ""


def render_table_section(content: Table) -> str:
    """Render a table of plain strings as a section, or return an empty string if it has no rows."""
    if not content.rows:
        return ""
    return render_section(
        content.title, render_table(content.columns, [[escape_html(cell) for cell in row] for row in content.rows])
    )


def render_table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Render a table whose cells are already HTML."""
    head = "".join(f'<th scope="col">{escape_html(column)}</th>' for column in columns)
    body = "".join(f"<tr>{''.join(f'<td>{cell}</td>' for cell in row)}</tr>" for row in rows)
    return f'<div class="wide"><table><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table></div>'


def render_section(title: str, *parts: str) -> str:
    """Return a section, or nothing if none of its parts has any content."""
    content = "".join(parts)
    return f"<section><h2>{escape_html(title)}</h2>{content}</section>" if content else ""
