"""The run's seed for code that has only the adapter: real environments, and the built-in adapters themselves."""

from random import Random

SEED_ATTRIBUTE = "_splitbrain_seed"  # a plain name could clash with one in a user's adapter


def create_random(system: object, stream: str) -> Random:
    """Return a generator that depends only on the seed of the adapter's run and on the name of the stream."""
    return Random(f"{getattr(system, SEED_ATTRIBUTE, 0)}/{stream}")
