"""Judging a ZooKeeper-like service by what ZooKeeper itself promises, and no more.

`guarantee` is the checker. It reads the requests (`request`) and the nodes' logs (`log`), and finds
each write in the log (`place`). `state` replays the log on a `tree`, and `watch` judges the events.
Without zxids, `search` looks for an order of the sessions' requests (`chain`). Both ways ask
`reply` whether an answer fits the tree. `levels` says which consistency model held.
"""

from weaklink.checker.zookeeper.checker import ZooKeeperChecker

__all__ = ["ZooKeeperChecker"]
