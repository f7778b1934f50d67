"""Stub services, which stand in for an HTTP API or a mail server."""
