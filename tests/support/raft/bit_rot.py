"""Damage to the files of a Raft node."""

from splitbrain.raft_impl.storage.memory import MemoryFiles


def flip_bit(files: MemoryFiles, name: str, bit: int) -> None:
    """Corrupt a stored byte, as a failing medium does. The whole file is durable afterwards."""
    data = bytearray(files.read(name))
    data[bit // 8] ^= 1 << (bit % 8)
    files.replace(name, bytes(data))
