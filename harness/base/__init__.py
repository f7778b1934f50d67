"""Utilities that depend on nothing else in Weaklink: errors, durations, randomness."""
