"""How a violation of linearizability is put into words: one file for each kind of object.

A file's `headline` says in a few words what happened to the user's data: "stale read: n2 returned
4 after 7 had been written". It states only what the operations themselves show, whichever algorithm
found that they have no order. Its `tell` makes the sentence below that, and the picture's arrows,
from the contradiction that an exact algorithm named. `any_model.py` tells what a search found, and
`phrases.py` has what they share. A single operation is put into words by
harness/history/formatting.py.
"""
