"""Exclude helper programs from test collection."""

collect_ignore = ["echo_node.py"]  # A script that starts running on import.
