"""Helpers for writing clients as state machines."""
