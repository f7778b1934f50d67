"""Finds a minimal subset of the operations that is still invalid, for any model."""
