"""Finds, verifies and describes a minimal counterexample for a non-linearizable key."""
