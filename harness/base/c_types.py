"""The types and word operations of kernels, as they run in plain Python.

Compiled kernels use the definitions in c_types.pxd instead. See kernels.py.
"""

from __future__ import annotations

from typing import TypeAlias

int64: TypeAlias = int
uint64: TypeAlias = int

# C-contiguous, writable buffers, such as a memoryview or an `array.array`.
Int8Array: TypeAlias = memoryview
Int32Array: TypeAlias = memoryview
Int64Array: TypeAlias = memoryview
UInt64Array: TypeAlias = memoryview
Int32Matrix: TypeAlias = memoryview
UInt64Matrix: TypeAlias = memoryview
UInt64Cube: TypeAlias = memoryview
ReadOnlyBytes: TypeAlias = memoryview


def poll_signals(iteration: int64) -> None:
    """Run pending signal handlers at every 256th iteration of a loop, as the interpreter would."""


def bit_at(position: int64) -> uint64:
    """Return the word in which only bit `position % 64` is set."""
    return 1 << (position & 63)


def popcount(word: uint64) -> int64:
    """Return the number of set bits."""
    return word.bit_count()


def lowest_set_bit(word: uint64) -> int64:
    """Return the position of the lowest set bit of a nonzero word."""
    return (word & -word).bit_length() - 1


def mix_hash(state: uint64, word: uint64) -> uint64:
    """Return the hash `state` after adding `word` to it. Each input bit affects the low bits."""
    state = (state ^ word) * 0x9E3779B97F4A7C15 & 0xFFFFFFFFFFFFFFFF
    return state ^ state >> 32
