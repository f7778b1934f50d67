"""Replay the log, and compare every reply with the tree at the reply's zxid.

`checker` drives the replay, and keeps its `state`. It skips the `uncertain_paths` that gaps in the
log may have changed. Each clause has a module:

- Z3, `replies`: Replaying the writes in zxid order reproduces every reply, Stat and error code.
- Z9, `sessions`: No ephemeral znode exists after its session is closed, and the session's later
  requests are rejected. `find_early_expirations` checks that no session expires too early.
- Z10, `sequence_numbers`: The number of a sequential znode is never reused.
- Z11, `multis`: A multi is atomic, and has a single zxid.

Z9 to Z11 are special cases of Z3. A wrong reply is reported under the most specific rule that
explains it.
"""
