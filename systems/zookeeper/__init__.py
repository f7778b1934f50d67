"""A ZooKeeper-like coordination service, built on the bundled Raft implementation."""
