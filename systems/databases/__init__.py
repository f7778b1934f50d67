"""Adapters for third-party databases. See docs/reference/databases.md."""
