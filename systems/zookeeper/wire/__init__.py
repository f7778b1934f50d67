"""The adapter through which ZooKeeper's own clients use the bundled service, without I/O.

`jute` has the serialization format, `packets` translates requests and replies, and `connection`
runs one client's session. docs/bundled-systems.md describes the behavior.
"""
