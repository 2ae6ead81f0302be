"""Build the template contexts for the list of runs and the list of campaigns."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlencode

from splitbrain.harness.errors import UsageError
from splitbrain.harness.report.web.catalogue_cache import StoreIndex
from splitbrain.harness.stored_runs.parse_time import parse_time
from splitbrain.harness.stored_runs.row import CRASH_ENDINGS, Outcome
from splitbrain.harness.stored_runs.sqlite_index import CampaignCounts, Filter
from splitbrain.harness.systems import SYSTEMS

RUNS_PER_PAGE = 100
_MAX_CAMPAIGNS = 1000
_VERDICTS = tuple(dict.fromkeys([*map(str, Outcome), *CRASH_ENDINGS]))
_FILTER_FIELDS = ("verdict", "system", "nemesis", "version", "since", "until", "campaign")


class Choice(NamedTuple):
    """A field of the form with a fixed set of values."""

    name: str
    values: Sequence[str]


def build_runs_context(index: StoreIndex, query: Mapping[str, str]) -> dict[str, object]:
    """Return the context for `runs.html`. Raises `UsageError` if a query parameter is invalid."""
    filters = {name: value for name in _FILTER_FIELDS if (value := query.get(name, "").strip())}
    row_filter, page = _parse_filter(filters), _parse_page_number(query.get("page", "1"))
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


def build_campaigns_context(index: StoreIndex) -> dict[str, object]:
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
