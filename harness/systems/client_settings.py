"""Make the settings of a built-in adapter reach its client, although a subclass or `--client` replaces that client.

`server_settings` does the same for the servers.

the client is                          a setting of the built-in client
the built-in client, or a subclass     takes effect
another Python object                  is refused, unless the adapter declares its own `settings`
a program                              is refused, since programs are not told the settings
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from inspect import iscoroutine
from typing import ClassVar

from splitbrain.harness.errors import UsageError
from splitbrain.harness.nodes.location import NodeLocation
from splitbrain.harness.systems.base import System
from splitbrain.harness.systems.program import InstalledSystem
from splitbrain.harness.systems.support import list_own_attributes

Tuning = Mapping[str, str | int]


class TunableClient(ABC):
    """The client of a built-in adapter."""

    @abstractmethod
    def _apply_settings(self, changed: Mapping[str, str], node: NodeLocation) -> None:
        """Adopt the settings that differ from the adapter's defaults, whatever the constructor was given."""


class BuiltInDatabase(InstalledSystem):
    """A built-in adapter whose client has settings."""

    _client_settings: ClassVar[Sequence[str]]
    """The settings that have no effect except in the client."""

    def _bind_client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> Callable[[], object]:
        return partial(self._create_client, node, nodes)

    def _create_client(self, node: NodeLocation, nodes: Sequence[NodeLocation]) -> object:
        async def tune_when_created(creation: Awaitable[object]) -> object:
            return self._tune_client(await creation, node)

        client: object = self.client(node, nodes)
        return tune_when_created(client) if iscoroutine(client) else self._tune_client(client, node)

    def _tune_client(self, client: object, node: NodeLocation) -> object:
        """Return the client, with the run's settings. Raises `UsageError` if it may ignore one."""
        changed = _find_changed(type(self), self.tuning)
        if isinstance(client, TunableClient):
            client._apply_settings(changed, node)
        elif "settings" not in list_own_attributes(type(self)):
            for name, value in changed.items():
                is_drawn = value in self.stress_settings.get(name, ())  # a run may have chosen it by itself
                if name in self._client_settings and not is_drawn:
                    advice = "omit it, or implement it in your client and declare it in your adapter's `settings`"
                    raise UsageError(f"--tuning {name}={value}: only the built-in client knows this setting; {advice}")
        return client


def find_built_in(system: type[System]) -> type[System] | None:
    """Return the built-in database that the adapter is, or extends."""
    return next((cls for cls in system.__mro__ if BuiltInDatabase in cls.__bases__), None)


def _find_changed(system: type[System], tuning: Tuning) -> dict[str, str]:
    """Return the settings that have a value of the built-in adapter other than its default."""
    built_in = find_built_in(system)
    assert built_in is not None
    return {name: str(tuning[name]) for name, values in built_in.settings.items() if tuning.get(name) in values[1:]}


def omit_client_settings(system: type[System], tuning: Tuning) -> Tuning:
    """Return the settings that still have an effect if a program replaces the built-in client."""
    if not issubclass(system, BuiltInDatabase):
        return tuning
    ignored = _find_changed(system, tuning).keys() & system._client_settings
    return {name: value for name, value in tuning.items() if name not in ignored}


def refuse_for_client_program(system: type[System], tuning: Tuning) -> None:
    """Raise `UsageError` for a setting that a client program would not learn of."""
    if ignored := tuning.keys() - omit_client_settings(system, tuning).keys():
        name = min(ignored)
        advice = "omit it, and give your program an argument of its own"
        raise UsageError(f"--tuning {name}={tuning[name]}: only the built-in client knows this setting; {advice}")
