"""Adapters for third-party databases and user-defined programs. See docs/reference/databases.md."""
