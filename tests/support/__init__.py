"""Helpers that several tests share, and programs that tests run. pytest finds this package through `pythonpath`."""

from pathlib import Path

SUPPORT = Path(__file__).parent
ROOT = SUPPORT.parents[1]
