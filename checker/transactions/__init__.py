"""Judging transactions over lists or registers: which levels of isolation does a history keep?

`parts` has what clients asked and were told, `observed` who read what from whom, `level` the levels
by name. `judge` looks for an order that explains every read: `events` is the graph that all this
comes together in, `precedence` its loops. `proof` says why there is none, `explanation` in words.
"""

from weaklink.checker.transactions.checker import DEFAULT_LEVEL, TransactionChecker

__all__ = ["DEFAULT_LEVEL", "TransactionChecker"]
