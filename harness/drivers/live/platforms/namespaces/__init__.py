"""Nodes on this machine that each have a network namespace. This does not need root."""
