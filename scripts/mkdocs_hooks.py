"""MkDocs hooks that turn the repository's Markdown, which is written for GitHub, into a self-contained site.

MkDocs sees only docs/. These hooks add the pages that lie elsewhere, such as the README, a page for each source file or
directory that the manual links to, and a redirect for each page that has moved. A link to a missing file is left as it
is, so that the strict build reports it.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterator
from itertools import cycle
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"
OUTSIDE_PAGES = {
    ROOT / "README.md": "index.md",
    ROOT / "CONTRIBUTING.md": "contributing.md",
    ROOT / "CHANGELOG.md": "changelog.md",
    ROOT / "checkers" / "README.md": "checker-internals.md",
    ROOT / "raft_impl" / "README.md": "raft.md",
    ROOT / "examples" / "README.md": "examples.md",
    ROOT / "examples" / "raft_traces" / "README.md": "raft-traces.md",
}
"""The pages outside of docs/, with their names on the site."""
LINK_PATH = re.compile(r"(?<=\]\()[^\s:#)]+(?=[#)])")
LANGUAGES = {".py": "python", ".yml": "yaml", ".toml": "toml", ".sh": "sh", ".patch": "diff"}


def site_path(path: Path) -> str:
    """Return the name that MkDocs knows a file or directory of the repository by."""
    if path in OUTSIDE_PAGES:
        return OUTSIDE_PAGES[path]
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    # Web servers often hide directories such as .github.
    return "/".join(["source", *(part.lstrip(".") for part in path.relative_to(ROOT).parts)]) + ".md"


def rewrite_links(page: Path, targets: set[Path]) -> str:
    """Return the page with links that work on the site, and add the files that it links to to `targets`."""

    def rewrite(link: re.Match[str]) -> str:
        target = Path(os.path.normpath(page.parent / link[0]))
        if not (target.is_relative_to(ROOT) and target.exists()):
            return link[0]
        targets.add(target)
        return posixpath.relpath(site_path(target), posixpath.dirname(site_path(page)) or ".")

    return LINK_PATH.sub(rewrite, page.read_text(encoding="utf-8"))


def list_files(directory: Path) -> list[Path]:
    return sorted(path for path in directory.rglob("*") if path.is_file() and "__pycache__" not in path.parts)


def format_source(path: Path, linked: set[Path]) -> Iterator[str]:
    """Yield the lines of the page that shows a file, or lists a directory."""
    yield from ["---", "search:", "  exclude: true", "hide: [toc]", "---", f"# `{path.relative_to(ROOT)}`", ""]
    if path.is_file():
        text = path.read_text(encoding="utf-8", errors="replace")
        yield from [f"``````{LANGUAGES.get(path.suffix, 'text')}", text.rstrip(), "``````"]
        return
    for file in list_files(path):
        name = f"`{file.relative_to(path)}`"
        link = posixpath.relpath(site_path(file), posixpath.dirname(site_path(path)))
        yield f"- [{name}]({link})" if file in linked else f"- {name}"


def format_redirect(target: str) -> str:
    """Return a page that sends the browser on to `target`. The strict build verifies the link that it also has."""
    address = target.replace(".md", ".html")
    refresh = f'<meta http-equiv="refresh" content="0; url={address}">'
    return "\n".join(["---", "search:", "  exclude: true", "---", refresh, "", f"This page has [moved]({target})."])


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the pages that are outside of docs/, and rewrite the links of all pages."""
    targets: set[Path] = set()
    for file in files.documentation_pages():
        file.content_string = rewrite_links(DOCS / file.src_uri, targets)
    for page, name in OUTSIDE_PAGES.items():
        files.append(File.generated(config, name, content=rewrite_links(page, targets)))
    sources = {path for path in targets if path not in OUTSIDE_PAGES and not path.is_relative_to(DOCS)}
    # An example is there to be read in full. For a package, the list of its files is enough.
    sources |= {file for path in sources if path.is_relative_to(ROOT / "examples") for file in list_files(path)}
    for path in sorted(sources - OUTSIDE_PAGES.keys()):
        content = "\n".join(format_source(path, sources))
        files.append(File.generated(config, site_path(path), content=content, inclusion=InclusionLevel.NOT_IN_NAV))
    for name, target in config.extra["moved_pages"].items():
        files.append(File.generated(config, name, content=format_redirect(target), inclusion=InclusionLevel.NOT_IN_NAV))
    return files


def on_page_content(html: str, **_: object) -> str:
    """Give each cell of a table the name of its column, which docs/site.css shows on narrow screens."""

    def label_cells(table: re.Match[str]) -> str:
        heads = re.findall(r"<th\b[^>]*>(.*?)</th>", table[0])
        names = cycle(re.sub(r"<[^>]*>", "", head).replace('"', "&quot;") for head in heads)
        return re.sub(r"<td\b", lambda _: f'<td data-column="{next(names)}"', table[0])

    return re.sub(r"<table>.*?</table>", label_cells, html, flags=re.DOTALL)
