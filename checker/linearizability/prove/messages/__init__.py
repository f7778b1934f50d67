"""Messages for linearizability violations, with one module for each kind of object.

A module's `format_headline` summarizes what happened to the user's data: "n2 returned 4 after 7 had
been written (stale read)". It states only what the operations themselves show, regardless of which
algorithm found the violation. Its `explain_violation` builds the detailed sentence from the
contradiction that a monitor reported.

`generic.py` describes violations found by a search, `arrows.py` the steps of a cycle, and
`origins.py` values that no write can have supplied. `phrases.py` has shared helpers. Single
operations are formatted by harness/history/formatting.py.
"""
