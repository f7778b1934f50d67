"""What checkers report: findings, gaps, and anomalies with their proofs.

A `Finding` identifies a violation. An `Anomaly` adds its description and its `Proof`, which has the
same form for every checker, and is all that the reports draw. `codes` is the table of rules,
with the words for each kind of finding.

This is a low layer. Drivers, saved results and reports import it, so it imports no checker.

`Proof.graph` gives a proof to networkx, whose import takes longer than most checks. Only
transactions, session guarantees and Kafka logs therefore use networkx to find their cycles.
"""
