"""Check a ZooKeeper-like service against exactly the guarantees that ZooKeeper gives.

`checker` is the entry point. It parses the requests (`request`) and the nodes' logs
(`committed_log`), and finds each write in the log (`write_matching`). `replay` replays the log
on a `tree_model`, `watch` checks the watch events, and `session_expiry` the timeouts of sessions,
with the help of `leader_contact`. If the history has no zxids, `order_search` searches for an
interleaving of the sessions' requests (`session_order`). Both methods use `reply_diff` to compare a
reply with the tree. `consistency_levels` determines the strongest consistency model that the
history satisfies.
"""

from weaklink.checker.zookeeper.checker import ZooKeeperChecker

__all__ = ["ZooKeeperChecker"]
