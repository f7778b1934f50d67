"""Readers of histories: our own lines, Jepsen's EDN and logs."""
