"""The web application of `splitbrain serve`: what each address answers. Its addresses mirror the store.

    /                              runs, with filters                /campaigns     campaigns
    /store/CAMPAIGN/report.html    the page of a campaign            /zip/PATH      a directory as a zip archive
    /store/NAME/TIME/report.html   the page of a run                 /store/PATH    any other file or directory

It only reads. Whoever wrote the store may be hostile, so browsers are told to treat its pages as strangers: they run
their one script without access to any other page, and load nothing.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from urllib.parse import quote, unquote_to_bytes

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
from splitbrain.harness.report.campaign_history import look_back
from splitbrain.harness.report.campaign_page import campaign_page
from splitbrain.harness.report.web.index import Index
from splitbrain.harness.report.web.listing import campaigns_view, runs_view
from splitbrain.harness.report.web.rendering import address, render
from splitbrain.harness.report.web.run_pages import Pages, is_live
from splitbrain.harness.report.web.safe_paths import Place, blocks, entries, locate, open_file, zipped
from splitbrain.harness.store import PAGE

HOSTS = ("127.0.0.1", "localhost")
"""The names by which a browser may call this server: any other is a stranger's, pointed at this machine."""

_LOCKED = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; frame-ancestors 'none'"
_OWN = f"{_LOCKED}; form-action 'self'"
_FROM_STORE = f"{_LOCKED}; script-src 'unsafe-inline'; form-action 'none'; sandbox allow-scripts allow-downloads"
_PLAIN = {".json", ".jsonl", ".txt", ".log", ".md", ".toml", ".edn", ".html", ".xml"}
_IMAGES = {".png": "image/png", ".svg": "image/svg+xml"}
_LIVE = {"Refresh": "5"}


class _AnyPath(PathConvertor):
    """Also takes names with a line break."""

    regex = r"[\s\S]*"


register_url_convertor("any", _AnyPath())


class Server:
    """Answers requests about one store."""

    def __init__(self, index: Index) -> None:
        self.store = index.store
        self._index = index
        self._pages = Pages()

    def application(self) -> Starlette:
        """Return the application."""
        return Starlette(
            routes=[
                Route("/", self.runs),
                Route("/campaigns", self.campaigns),
                Route("/store/{path:any}", self.file),
                Route("/zip/{path:any}", self.zip),
            ],
            middleware=[Middleware(TrustedHostMiddleware, allowed_hosts=HOSTS, www_redirect=False)],
            exception_handlers=dict.fromkeys((HTTPException, UsageError, HistoryError, EnvironmentFailure), _refuse),
        )

    def runs(self, request: Request) -> Response:
        return _own(render("runs.html", runs_view(self._index, request.query_params)))

    def campaigns(self, request: Request) -> Response:
        return _own(render("campaigns.html", campaigns_view(self._index)))

    async def file(self, request: Request) -> Response:
        name = _name(request)
        parent, _, last = name.rpartition("/")
        if last == PAGE and (place := locate(self.store, parent)) is not None and place.is_directory:
            return await self._page(place)
        place = self._place(name)
        if not place.is_directory:
            return await run_in_threadpool(self._content, name)
        if name and not name.endswith("/"):
            return RedirectResponse(f"/store/{address(name)}/")
        listed = await run_in_threadpool(entries, self.store / place.path)
        return _own(render("files.html", {"path": place.path, "entries": listed}))

    def zip(self, request: Request) -> Response:
        place = self._place(_name(request))
        if not place.is_directory or place.path == Path():
            raise HTTPException(404, "only the directory of a run or a campaign is sent as a zip archive")
        name = "-".join(place.path.parts)
        headers = {"Content-Disposition": f"attachment; filename*=utf-8''{address(name)}.zip"}
        return StreamingResponse(zipped(self.store / place.path), media_type="application/zip", headers=_with(headers))

    async def _page(self, place: Place) -> Response:
        """Return the page of the run or campaign in a directory. It reloads itself while that is under way."""
        directory = self.store / place.path
        if (directory / "campaign.json").exists():
            campaign = CampaignDirectory(self.store, directory)
            page, live = await run_in_threadpool(self._campaign, campaign), is_live(directory)
        else:
            page, live = await self._pages.page(directory), is_live(directory)
        page = page.replace("<body>", f"<body>{render('links.html', {'path': place.path})}", 1)
        return HTMLResponse(page, headers=_with(_LIVE if live else {}, _FROM_STORE))

    def _campaign(self, campaign: CampaignDirectory) -> str:
        with closing(self._index.open()) as known:
            return campaign_page(look_back(campaign, known), link=lambda path: f"/store/{quote(path)}/{PAGE}")

    def _content(self, name: str) -> Response:
        file = open_file(self.store, name)
        if file is None:
            raise HTTPException(404, "it cannot be read")
        suffix = Path(name).suffix.lower()
        kind = _IMAGES.get(suffix) or ("text/plain; charset=utf-8" if suffix in _PLAIN else "application/octet-stream")
        return StreamingResponse(blocks(file), media_type=kind, headers=_with({}, _FROM_STORE))

    def _place(self, name: str) -> Place:
        place = locate(self.store, name)
        if place is None:
            raise HTTPException(404, "no such file in this store")
        return place


def _name(request: Request) -> str:
    """Return the path after the first folder of the address, byte by byte: the name of a file need not be text."""
    return os.fsdecode(unquote_to_bytes(request.scope["raw_path"])).split("/", 2)[2]


def _own(page: str, status: int = 200) -> Response:
    return HTMLResponse(page, status, headers=_with({}))


def _with(headers: Mapping[str, str], policy: str = _OWN) -> dict[str, str]:
    """Return the headers with those that every answer has."""
    common = {"X-Content-Type-Options": "nosniff", "Referrer-Policy": "no-referrer", "Cache-Control": "no-cache"}
    return {**common, "Content-Security-Policy": policy, **headers}


async def _refuse(request: Request, error: Exception) -> Response:
    status = error.status_code if isinstance(error, HTTPException) else 422
    message = error.detail if isinstance(error, HTTPException) else str(error)
    return _own(render("refused.html", {"status": status, "message": message}), status)
