"""Checkers for ZooKeeper recipes: locks, elections, barriers, queues, counters, configuration."""
