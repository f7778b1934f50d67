"""ZooKeeper recipes: locks, queues and other coordination primitives built on znodes."""
