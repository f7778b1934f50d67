"""What the provers know about each kind of object, with one module for each.

A module has all that is particular to its models, and lists it in `KINDS` (see kind.py):

- A `CellView`, with which the cycle of a violation is found.
- A headline, which says what happened to the user's data: "n2 returned 4 after 7 had been written
  (stale read)". It states only what the operations show, whichever algorithm found the violation.
- Arguments for the violations without a cycle: what was expected, why, and what came. Each tests
  its own premises against the key's operations, and is left out if they fail.

It also explains the contradictions of its specialized algorithms, whose registry names it.
"""
