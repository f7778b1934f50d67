"""The linearizability checker: it encodes a history, decides each key, and proves a violation.

The stages are:

- `encode` partitions the history by key, and defines what failed and indeterminate operations mean.
- `decide` selects an algorithm for each key, and distributes the keys over processes. Its
  `monitors` need no search, such as the one for registers with unique values. Its `search` has
  depth-first, frontier and beam searches for all other cases.
- `prove` finds a few operations that show a violation, verifies them, and describes them.

Inner loops are ordinary Python that Cython compiles during the installation, and that also runs
uncompiled (harness/base/kernels.py).
"""
