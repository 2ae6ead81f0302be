"""Read histories from files. `reader` is the entry point, and each format has a module that turns lines into events."""

from splitbrain.checkers.formats.mapping.conventions import Conventions
from splitbrain.checkers.formats.reader import LoadedHistory, load, read

__all__ = ["Conventions", "LoadedHistory", "load", "read"]
