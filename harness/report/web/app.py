"""The web application of `splitbrain serve`. Its URLs mirror the layout of the store.

    /                              runs, with filters                /campaigns     campaigns
    /store/CAMPAIGN/report.html    the page of a campaign            /zip/PATH      a directory as a zip archive
    /store/NAME/TIME/report.html   the page of a run                 /store/PATH    any other file or directory

The server is read-only. The store's content is untrusted, so its pages are served in a sandbox: they may run their
inline script, but cannot access other pages or load any resource.

The page of a run is rendered in a subprocess, so that a huge or malicious history cannot harm the server.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import closing
from datetime import datetime
from functools import cache
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes, urlencode

from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.convertors import PathConvertor, register_url_convertor
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Route

from splitbrain.checkers.history.operation import HistoryError
from splitbrain.harness.campaign.directory import CampaignDirectory
from splitbrain.harness.errors import EnvironmentFailure, UsageError
from splitbrain.harness.report.campaign.earlier import load_campaign_history
from splitbrain.harness.report.campaign.page import render_campaign_page
from splitbrain.harness.report.html import ORIGINAL_LINK, read_asset
from splitbrain.harness.report.web.cache import StoreIndex
from splitbrain.harness.report.web.files import (
    StorePath,
    list_directory,
    open_file,
    read_blocks,
    resolve_path,
    stream_zip,
)
from splitbrain.harness.safety import untrusted
from splitbrain.harness.safety.escape import terminal
from splitbrain.harness.safety.untrusted import BadRecord
from splitbrain.harness.store import HISTORY, PAGE, RESULTS, SUMMARY
from splitbrain.harness.stored_runs.catalogue import CampaignCounts, Filter
from splitbrain.harness.stored_runs.row import CRASH_ENDINGS, Outcome
from splitbrain.harness.stored_runs.run import MAX_HISTORY_BYTES
from splitbrain.harness.stored_runs.times import parse_time
from splitbrain.harness.systems import SYSTEMS

ALLOWED_HOSTS = ("127.0.0.1", "localhost")
"""The accepted values of the Host header. Rejecting all others prevents DNS rebinding."""

_BASE_CSP = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; frame-ancestors 'none'"
_SERVER_PAGE_CSP = f"{_BASE_CSP}; form-action 'self'"
_STORE_CONTENT_CSP = (
    f"{_BASE_CSP}; script-src 'unsafe-inline'; form-action 'none'; sandbox allow-scripts allow-downloads"
)
_TEXT_SUFFIXES = {".json", ".jsonl", ".txt", ".log", ".md", ".toml", ".edn", ".html", ".xml"}
_IMAGE_TYPES = {".png": "image/png", ".svg": "image/svg+xml"}
_RELOAD_HEADERS = {"Refresh": "5"}

RUNS_PER_PAGE = 100
_MAX_CAMPAIGNS = 1000
_VERDICTS = tuple(dict.fromkeys([*map(str, Outcome), *CRASH_ENDINGS]))
_FILTER_FIELDS = ("verdict", "system", "nemesis", "version", "since", "until", "campaign")

_MAX_CONCURRENT_RENDERS = 2
_RENDER_TIMEOUT_S = 120.0
_IDLE_TIMEOUT_S = 300.0
"""A run or campaign that has written nothing for this long is considered ended, even if it has no results."""


class _AnyPath(PathConvertor):
    """A path convertor that also matches line breaks."""

    regex = r"[\s\S]*"


register_url_convertor("any", _AnyPath())


class Server:
    """The request handlers for one store."""

    def __init__(self, index: StoreIndex) -> None:
        self.store = index.store
        self._index = index
        self._pages = RunPageRenderer()

    def application(self) -> Starlette:
        """Return the Starlette application with the server's routes."""
        return Starlette(
            routes=[
                Route("/", self.list_runs),
                Route("/campaigns", self.list_campaigns),
                Route("/store/{path:any}", self.serve_path),
                Route("/zip/{path:any}", self.serve_zip),
            ],
            middleware=[Middleware(TrustedHostMiddleware, allowed_hosts=ALLOWED_HOSTS, www_redirect=False)],
            exception_handlers=dict.fromkeys(
                (HTTPException, UsageError, HistoryError, EnvironmentFailure), _handle_error
            ),
        )

    def list_runs(self, request: Request) -> Response:
        return _build_html_response(
            _render_template("runs.html", _build_runs_context(self._index, request.query_params))
        )

    def list_campaigns(self, request: Request) -> Response:
        return _build_html_response(_render_template("campaigns.html", _build_campaigns_context(self._index)))

    async def serve_path(self, request: Request) -> Response:
        """Serve a path in the store: a report page, a file, or a directory listing."""
        name = _extract_store_path(request)
        parent, _, last = name.rpartition("/")
        if last == PAGE and (target := resolve_path(self.store, parent)) is not None and target.is_directory:
            return await self._serve_report(target)
        target = self._require_path(name)
        if not target.is_directory:
            return await run_in_threadpool(self._serve_file, name)
        if name and not name.endswith("/"):
            return RedirectResponse(f"/store/{_quote_path(name)}/")
        listed = await run_in_threadpool(list_directory, self.store / target.path)
        return _build_html_response(_render_template("files.html", {"path": target.path, "entries": listed}))

    def serve_zip(self, request: Request) -> Response:
        """Stream a directory of the store as a zip archive. Responds with 404 for a file or the whole store."""
        target = self._require_path(_extract_store_path(request))
        if not target.is_directory or target.path == Path():
            raise HTTPException(404, "only the directory of a run or a campaign is sent as a zip archive")
        name = "-".join(target.path.parts)
        headers = {"Content-Disposition": f"attachment; filename*=utf-8''{_quote_path(name)}.zip"}
        return StreamingResponse(
            stream_zip(self.store / target.path), media_type="application/zip", headers=_add_security_headers(headers)
        )

    async def _serve_report(self, target: StorePath) -> Response:
        """Serve the page of the run or campaign in a directory. The page reloads itself until that has finished."""
        directory = self.store / target.path
        if (directory / "campaign.json").exists():
            campaign = CampaignDirectory(self.store, directory)
            page = await run_in_threadpool(self._render_campaign, campaign)
            live = _is_live(directory)
        else:
            page = await self._pages.render(directory)
            live = _is_live(directory)
        page = page.replace("<body>", f"<body>{_render_template('links.html', {'path': target.path})}", 1)
        # The address is relative to the run's real directory, but the request may have come through `latest`.
        page = page.replace(ORIGINAL_LINK, f"{ORIGINAL_LINK}/store/{_quote_path(target.path)}/", 1)
        return HTMLResponse(page, headers=_add_security_headers(_RELOAD_HEADERS if live else {}, _STORE_CONTENT_CSP))

    def _render_campaign(self, campaign: CampaignDirectory) -> str:
        with closing(self._index.open()) as catalogue:
            return render_campaign_page(
                load_campaign_history(campaign, catalogue), link=lambda path: f"/store/{quote(path)}/{PAGE}"
            )

    def _serve_file(self, name: str) -> Response:
        """Stream a file of the store in a sandbox. HTML is served as plain text. Responds with 404 if unreadable."""
        file = open_file(self.store, name)
        if file is None:
            raise HTTPException(404, "it cannot be read")
        suffix = Path(name).suffix.lower()
        kind = _IMAGE_TYPES.get(suffix) or (
            "text/plain; charset=utf-8" if suffix in _TEXT_SUFFIXES else "application/octet-stream"
        )
        return StreamingResponse(
            read_blocks(file), media_type=kind, headers=_add_security_headers({}, _STORE_CONTENT_CSP)
        )

    def _require_path(self, name: str) -> StorePath:
        """Resolve a name within the store. Raises a 404 error if it does not exist there."""
        target = resolve_path(self.store, name)
        if target is None:
            raise HTTPException(404, "no such file in this store")
        return target


def _extract_store_path(request: Request) -> str:
    """Return the URL's path after its first segment, decoded from raw bytes because file names need not be UTF-8."""
    return os.fsdecode(unquote_to_bytes(request.scope["raw_path"])).split("/", 2)[2]


def _build_html_response(page: str, status: int = 200) -> Response:
    """Return a response for a page that the server rendered from its own templates."""
    return HTMLResponse(page, status, headers=_add_security_headers({}))


def _add_security_headers(headers: Mapping[str, str], policy: str = _SERVER_PAGE_CSP) -> dict[str, str]:
    """Return `headers` plus the headers of every response, with `policy` as the content security policy."""
    common = {"X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-cache"}
    return {**common, "Content-Security-Policy": policy, **headers}


async def _handle_error(request: Request, error: Exception) -> Response:
    """Return an error page with the status of an `HTTPException`, or 422 for any other error."""
    status = error.status_code if isinstance(error, HTTPException) else 422
    message = error.detail if isinstance(error, HTTPException) else str(error)
    return _build_html_response(_render_template("refused.html", {"status": status, "message": message}), status)


class Choice(NamedTuple):
    """A field of the form with a fixed set of values."""

    name: str
    values: Sequence[str]


def _build_runs_context(index: StoreIndex, query: Mapping[str, str]) -> dict[str, object]:
    """Return the context for `runs.html`. Raises `UsageError` if a query parameter is invalid."""
    filters = {name: value for name in _FILTER_FIELDS if (value := query.get(name, "").strip())}
    row_filter = _parse_filter(filters)
    page = _parse_page_number(query.get("page", "1"))
    result = index.find(row_filter, RUNS_PER_PAGE, (page - 1) * RUNS_PER_PAGE)
    total = sum(result.counts.values())
    first = (page - 1) * RUNS_PER_PAGE + 1
    return {
        "store": index.store,
        "filters": filters,
        "choices": [Choice("verdict", _VERDICTS), Choice("system", tuple(SYSTEMS))],
        "rows": result.rows,
        "counts": result.counts,
        "total": total,
        "first": first,
        "last": first + len(result.rows) - 1,
        "is_refreshing": result.is_refreshing,
        "newer": _build_page_url(filters, page - 1) if page > 1 else None,
        "older": _build_page_url(filters, page + 1) if first + len(result.rows) <= total else None,
    }


def _build_campaigns_context(index: StoreIndex) -> dict[str, object]:
    """Return the context for `campaigns.html`."""
    campaigns: Sequence[CampaignCounts] = index.campaigns()
    return {
        "store": index.store,
        "campaigns": campaigns[:_MAX_CAMPAIGNS],
        "more": max(0, len(campaigns) - _MAX_CAMPAIGNS),
    }


def _parse_filter(filters: Mapping[str, str]) -> Filter:
    """Convert the form's fields to a `Filter`. Raises `UsageError` for an unknown verdict or a malformed time."""
    now = time.time()
    verdict = filters.get("verdict")
    if verdict is not None and verdict not in _VERDICTS:
        raise UsageError(f"verdict {verdict}: unknown; choose from {', '.join(_VERDICTS)}")
    times = {name: parse_time(name, filters[name], now) for name in ("since", "until") if name in filters}
    return Filter(
        verdict=None if verdict is None else (verdict,),
        system=filters.get("system"),
        nemesis=filters.get("nemesis"),
        version=filters.get("version"),
        campaign=filters.get("campaign"),
        since=times.get("since"),
        until=times.get("until"),
    )


def _parse_page_number(text: str) -> int:
    if not (text.isascii() and text.isdigit() and 1 <= int(text[:10]) < 1_000_000_000):
        raise UsageError(f"page {text}: must be a number from 1")
    return int(text)


def _build_page_url(filters: Mapping[str, str], page: int) -> str:
    return f"/?{urlencode({**filters, 'page': page})}"


def _render_template(name: str, context: Mapping[str, object]) -> str:
    """Render the template with this name."""
    return _get_environment().get_template(name).render(context)


@cache
def _get_environment() -> Environment:
    """Return the Jinja environment for the server's templates."""
    environment = Environment(
        loader=PackageLoader(__package__), autoescape=True, finalize=_escape_invisible, undefined=StrictUndefined,
        trim_blocks=True, lstrip_blocks=True,
    )  # fmt: skip
    environment.filters |= {"path": _quote_path, "time": _format_time, "size": _format_size}
    environment.globals["style"] = Markup(read_asset("style.css"))
    return environment


def _quote_path(path: object) -> str:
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


class RunPageRenderer:
    """A renderer of the pages of runs, with a limit on concurrent subprocesses."""

    def __init__(self) -> None:
        self._semaphore = asyncio.Semaphore(_MAX_CONCURRENT_RENDERS)

    async def render(self, run: Path) -> str:
        """Return the run's stored page, or render one if it has none.

        Raises `UsageError` if the run cannot be shown, and `EnvironmentFailure` if rendering times out.
        """
        if (run / RESULTS).exists():
            try:
                return untrusted.read(run / PAGE).decode(errors="replace")
            except BadRecord:  # missing or too large
                pass
        if (size := _read_file_size(run / HISTORY)) > MAX_HISTORY_BYTES:
            raise UsageError(f"its history has {size >> 20} MB; see it with splitbrain report {run}")
        async with self._semaphore:
            return await _render_in_subprocess(run)


def _is_live(directory: Path) -> bool:
    """Return whether a run or campaign is still in progress: it has no results, and was written to recently."""
    if any((directory / name).exists() for name in (RESULTS, SUMMARY)):
        return False
    files = [file for file in (directory, directory / HISTORY) if file.exists()]
    return time.time() - max(file.stat().st_mtime for file in files) < _IDLE_TIMEOUT_S


async def _render_in_subprocess(run: Path) -> str:
    """Return the run's HTML page, rendered by `splitbrain report` in a subprocess with a timeout.

    Raises `EnvironmentFailure` on timeout, and `UsageError` if the command fails.
    """
    command = (sys.executable, "-P", "-m", "splitbrain", "report", str(run), "--output", "-")
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(*command, stdin=asyncio.subprocess.DEVNULL, stdout=pipe, stderr=pipe)
    try:
        page, errors = await asyncio.wait_for(process.communicate(), _RENDER_TIMEOUT_S)
    except TimeoutError:
        raise EnvironmentFailure(
            f"no page within {_RENDER_TIMEOUT_S:g} s; see it with splitbrain report {run}"
        ) from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        last = errors.decode(errors="replace").strip().rpartition("\n")[2]
        raise UsageError(last.removeprefix("splitbrain: ") or f"splitbrain report ended with {process.returncode}")
    return page.decode(errors="replace")


def _read_file_size(path: Path) -> int:
    return path.stat().st_size if path.exists() else 0
