"""The Raft consensus algorithm, and a key-value store built on it."""
