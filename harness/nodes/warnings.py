"""The warnings of a run. A campaign does not show what its runs print, so every warning is also stored."""

from __future__ import annotations

from collections.abc import Callable

TEARDOWN = "teardown"
"""The topic of what could not be removed or undone."""
EVIDENCE = "evidence"
"""The topic of logs and other files that could not be saved."""
SHUTDOWN = "shutdown"
"""The topic of nodes that had to be killed, because they ignored SIGTERM."""

_MAX_TEXTS_PER_TOPIC = 5


class Warnings:
    """Collects warnings by topic, and shows each through `say` when it first arises."""

    def __init__(self, say: Callable[[str], None] = lambda notice: None) -> None:
        self._say = say
        self._texts: dict[str, list[str]] = {}

    def add(self, topic: str, text: str) -> None:
        texts = self._texts.setdefault(topic, [])
        if text not in texts:
            texts.append(text)
            self._say(f"warning: {text}")

    def include(self, other: Warnings) -> None:
        """Add warnings that have been shown already, such as those from before the run."""
        for topic, added in other._texts.items():
            texts = self._texts.setdefault(topic, [])
            texts += [text for text in added if text not in texts]

    @property
    def by_topic(self) -> dict[str, str]:
        """One text for each topic, as in `results.json`."""
        return {topic: _join(texts) for topic, texts in self._texts.items()}


def _join(texts: list[str]) -> str:
    shown = texts[:_MAX_TEXTS_PER_TOPIC]
    if len(shown) < len(texts):
        shown.append(f"and {len(texts) - len(shown)} more")
    return "; ".join(shown)
