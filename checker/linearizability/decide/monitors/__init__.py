"""Specialized monitors, which decide linearizability for a key without a general search."""
