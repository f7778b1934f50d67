"""Proves that a key is not linearizable, with a few operations that a reader can check.

survey.py chooses the keys, and provers.py explains one. A violation passes through three types:

1. A `KeyViolation` has the key's operations and the return at which they became invalid.
2. An `Explanation` has some of them, with a sentence. The first one is the *claim* (claims.py):
   what is known without any further search. One of the provers turns it into a proof.
3. An `Anomaly` is that proof as every checker publishes it.

`objects` has what is particular to registers, queues and so on. `subset` needs only the model.
"""
