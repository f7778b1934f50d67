"""The linearizability checker: encoding, monitors, search and explanation.

The stages are:

- `encode` partitions the history by key, and defines what failed and indeterminate operations mean.
- `dispatch` selects an algorithm for each key, and distributes the keys over processes.
- `monitors` are specialized algorithms that need no search, such as the one for registers with
  unique values.
- `search` has depth-first, frontier and beam searches for all other cases.
- `explain` minimizes a counterexample, verifies it, and describes it. For a register, `story` then
  extends or replaces it, so that its operations are linearizable without the marked one.
"""
