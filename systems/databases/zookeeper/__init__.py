"""The adapter for Apache ZooKeeper."""
