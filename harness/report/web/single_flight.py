"""Answers that threads share: whoever asks first finds the answer, and the others wait for it."""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from typing import Generic, TypeVar

Answer = TypeVar("Answer")


class Shared(Generic[Answer]):
    """The answers to questions, until they are forgotten."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._answers: dict[Hashable, Future[Answer]] = {}

    def get(self, question: Hashable, find: Callable[[], Answer]) -> Answer:
        """Return the answer. If `find` fails, so do all who asked meanwhile."""
        with self._lock:
            known = self._answers.get(question)
            answer = known or self._answers.setdefault(question, Future())
        if known is None:
            try:
                answer.set_result(find())
            except BaseException as error:  # noqa: BLE001 - raised below, for all who wait
                answer.set_exception(error)
                self.forget()
        return answer.result()

    def forget(self) -> None:
        """Have every question asked again."""
        with self._lock:
            self._answers = {}
