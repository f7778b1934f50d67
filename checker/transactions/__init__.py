"""Check which isolation levels a history of list-append or register transactions satisfies.

`micro_ops` parses the transactions, `reads_from` finds the writer behind each read, and
`isolation_levels` defines the levels. `solver` searches for an order that explains every read,
using `dependency_graph` and `graph_kernels`. If there is none, `cycle_proof` derives a cycle,
`proof_statements` finds the reads and writes behind its steps, and `explanation` names the anomaly.

For a valid verdict, the checker replays the order that it found, to confirm every read.

The solver stops at the first cycle. For an invalid history, `cycle_survey` then finds an example of
each other kind, and `cycle_selection` makes the examples smaller. `session_guarantees` decides the
further levels of plain reads and writes. `deletes` handles the reads that find a key absent.
"""

from weaklink.checker.transactions.checker import DEFAULT_LEVEL, TransactionChecker

__all__ = ["DEFAULT_LEVEL", "TransactionChecker"]
