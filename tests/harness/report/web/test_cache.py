"""Readers who ask the same at the same time share one search."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from splitbrain.harness.report.web.cache import SingleFlightCache


def test_an_answer_is_found_once_until_it_is_forgotten() -> None:
    shared: SingleFlightCache[int] = SingleFlightCache()
    begun, go_on = threading.Event(), threading.Event()
    found: list[int] = []

    def find() -> int:
        begun.set()
        assert go_on.wait(30)
        found.append(len(found))
        return found[-1]

    with ThreadPoolExecutor(3) as readers:
        answers = [readers.submit(shared.get, "runs", find) for _ in range(3)]
        assert begun.wait(30)
        go_on.set()
        assert [answer.result(30) for answer in answers] == [0, 0, 0]
    shared.clear()
    assert shared.get("runs", find) == 1


def test_a_failure_is_not_kept() -> None:
    shared: SingleFlightCache[int] = SingleFlightCache()
    with pytest.raises(ZeroDivisionError):
        shared.get("runs", lambda: 1 // 0)
    assert shared.get("runs", lambda: 1) == 1
