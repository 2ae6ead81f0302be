"""Name the secrets in the names of points, which sweeps, rows and exported tests keep.

A layer names a point after a path or a key, which may have a secret: `after db: POST /hunter/add`. The harness knows
that point only as `after db: POST /$TENANT_TOKEN/add`, and puts the value back when it tells a layer what to watch. So
a stored point is found again after the secret has been changed.
"""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from itertools import product

from splitbrain.harness.agent.disk_layer.labels import make_template
from splitbrain.harness.agent.link_layer.protocols import generalize
from splitbrain.harness.environments.points import PointNames
from splitbrain.harness.safety.hiding import Secrets, replace_secrets
from splitbrain.harness.safety.matching import Value
from splitbrain.harness.safety.placeholders import PLACEHOLDER
from splitbrain.harness.safety.secrecy import MIN_SECRET_LENGTH, Secrecy, is_secret


class NamesWithoutSecrets(PointNames):
    """The names of a run's points. `find_secrets` returns the secrets that are known by now."""

    def __init__(self, find_secrets: Callable[[], Secrets]) -> None:
        self._find_secrets = find_secrets
        self._known: Secrets | None = None
        self._with_remains = Secrets()
        self._hidden: dict[str, str] = {}
        self._spellings: defaultdict[str, set[str]] = defaultdict(set)
        """How a layer may write each placeholder."""

    def hide(self, name: str) -> str:
        self._refresh()
        if name not in self._hidden:
            replacements = self._with_remains.find(name)
            for start, end, value in replacements:
                self._spellings[f"${value.name.upper()}"].add(name[start:end])
            self._hidden[name] = replace_secrets(name, replacements)
        return self._hidden[name]

    def restore(self, names: Iterable[str]) -> list[str]:
        self._refresh()
        restored: list[str] = []
        for name in names:
            choices = [[part, *self._spellings.get(part, ())] for part in re.split(f"({self._placeholder})", name)]
            restored += map("".join, product(*choices))
        return restored

    def restore_pattern(self, pattern: str) -> str:
        self._refresh()
        # A pattern that was hidden as a whole has no backslash before the dollar sign.
        return re.sub(rf"\\?({self._placeholder})", self._format_choice, pattern)

    @property
    def _placeholder(self) -> str:
        """A pattern for placeholders. The known ones come first, since capitals may follow them in a name."""
        known = sorted(self._spellings, key=len, reverse=True)
        return "|".join([*map(re.escape, known), PLACEHOLDER])

    def _format_choice(self, match: re.Match[str]) -> str:
        placeholder = match[1]
        if spellings := self._spellings.get(placeholder):
            return f"(?:{'|'.join(map(re.escape, sorted(spellings)))})"
        # The shell of the recorded run had another name for the secret. A word such as `$SYS` is no placeholder.
        return ".+" if is_secret(placeholder, "") else match[0]

    def _refresh(self) -> None:
        known = self._find_secrets()
        if known is self._known:
            return
        self._known = known
        self._hidden = {}
        remains = [left for value in known.values if value.secrecy is Secrecy.CERTAIN for left in _list_remains(value)]
        self._with_remains = Secrets([*known.values, *remains])
        for value in self._with_remains.values:
            self._spellings[f"${value.name.upper()}"].add(value.text)


def _list_remains(value: Value) -> list[Value]:
    """Return what the layers leave of a secret: they write `hunter#` for `hunter22`."""
    texts = dict.fromkeys([generalize(value.text), make_template(os.fsencode(value.text))])
    return [value._replace(text=text) for text in texts if sum(map(str.isalpha, text)) >= MIN_SECRET_LENGTH]
