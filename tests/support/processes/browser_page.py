"""A page in a browser, and everything that goes wrong with it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from playwright.sync_api import Browser, ViewportSize

VIEW: ViewportSize = {"width": 1280, "height": 900}


class Opened:
    """An open page. Messages, errors and requests to anywhere are troubles."""

    def __init__(self, browser: Browser, path: Path, scheme: Literal["light", "dark"] = "light") -> None:
        self.page = browser.new_page(viewport=VIEW, color_scheme=scheme)
        self.troubles: list[str] = []
        self.page.on("console", lambda message: self.troubles.append(message.text))
        self.page.on("pageerror", lambda error: self.troubles.append(str(error)))
        self.page.on("request", lambda request: request.url.startswith("file:") or self.troubles.append(request.url))
        self.page.goto(path.as_uri())

    def close(self) -> None:
        """Close the page. Raises `AssertionError` if anything went wrong."""
        self.page.close()
        assert self.troubles == []

    def top_of(self, text: str) -> float:
        """Return how far down a text begins, in pixels."""
        box = self.page.get_by_text(text).first.bounding_box()
        assert box is not None
        return float(box["y"])
