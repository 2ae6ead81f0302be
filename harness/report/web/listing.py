"""What the lists show: the runs that match a query, and the campaigns."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlencode

from splitbrain.harness.catalogue.index import CampaignCounts, Filter
from splitbrain.harness.catalogue.parse_time import parse_time
from splitbrain.harness.catalogue.row import CRASHES, Outcome
from splitbrain.harness.errors import UsageError
from splitbrain.harness.report.web.index import Index
from splitbrain.harness.systems import SYSTEMS

RUNS_PER_PAGE = 100
_MOST_CAMPAIGNS = 1000
_VERDICTS = tuple(dict.fromkeys([*map(str, Outcome), *CRASHES]))
_FIELDS = ("verdict", "system", "nemesis", "version", "since", "until", "campaign")


class Choice(NamedTuple):
    """A field of the form with a fixed set of values."""

    name: str
    values: Sequence[str]


def runs_view(index: Index, query: Mapping[str, str]) -> dict[str, object]:
    """Return what the list of runs shows. Raises `UsageError` if the query has a mistake."""
    given = {name: value for name in _FIELDS if (value := query.get(name, "").strip())}
    wanted, page = _filter(given), _page(query.get("page", "1"))
    found = index.find(wanted, RUNS_PER_PAGE, (page - 1) * RUNS_PER_PAGE)
    total = sum(found.counts.values())
    first = (page - 1) * RUNS_PER_PAGE + 1
    return {
        "store": index.store,
        "given": given,
        "choices": [Choice("verdict", _VERDICTS), Choice("system", tuple(SYSTEMS))],
        "rows": found.rows,
        "counts": found.counts,
        "total": total,
        "first": first,
        "last": first + len(found.rows) - 1,
        "reading": found.reading,
        "newer": _address(given, page - 1) if page > 1 else None,
        "older": _address(given, page + 1) if first + len(found.rows) <= total else None,
    }


def campaigns_view(index: Index) -> dict[str, object]:
    """Return what the list of campaigns shows."""
    known: Sequence[CampaignCounts] = index.campaigns()
    return {"store": index.store, "campaigns": known[:_MOST_CAMPAIGNS], "more": max(0, len(known) - _MOST_CAMPAIGNS)}


def _filter(given: Mapping[str, str]) -> Filter:
    now = time.time()
    verdict = given.get("verdict")
    if verdict is not None and verdict not in _VERDICTS:
        raise UsageError(f"verdict {verdict}: unknown; choose from {', '.join(_VERDICTS)}")
    times = {name: parse_time(name, given[name], now) for name in ("since", "until") if name in given}
    return Filter(
        verdict=None if verdict is None else (verdict,),
        system=given.get("system"),
        nemesis=given.get("nemesis"),
        version=given.get("version"),
        campaign=given.get("campaign"),
        since=times.get("since"),
        until=times.get("until"),
    )


def _page(text: str) -> int:
    if not (text.isascii() and text.isdigit() and 1 <= int(text[:10]) < 1_000_000_000):
        raise UsageError(f"page {text}: must be a number from 1")
    return int(text)


def _address(given: Mapping[str, str], page: int) -> str:
    return f"/?{urlencode({**given, 'page': page})}"
