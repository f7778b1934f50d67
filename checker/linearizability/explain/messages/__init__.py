"""Messages for linearizability violations, with one module for each kind of object.

A module's `format_headline` summarizes what happened to the user's data: "stale read: n2 returned 4
after 7 had been written". It states only what the operations themselves show, regardless of which
algorithm found the violation. Its `explain_violation` builds the detailed sentence and the plot's
edges from the contradiction that a monitor reported.

`generic.py` describes violations found by a search, and `phrases.py` has shared helpers. Single
operations are formatted by harness/history/formatting.py.
"""
