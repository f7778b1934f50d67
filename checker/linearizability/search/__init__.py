"""Searches for an order of a key's operations."""
