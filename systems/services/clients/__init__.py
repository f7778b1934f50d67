"""Clients that are configured by request templates in a plan, with one module per protocol."""
